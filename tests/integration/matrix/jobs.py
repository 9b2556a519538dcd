"""What an administrator runs on a site. To add a job, add a row.

A job is a shell script that root runs in the site's directory, with umask 022. It must give the same result each time,
and leave the content of `logs`, `uploads` and the caches alone. Its environment has:

    BUILD           the next release, with the site's owner and rights; also packed, in $BUILD.tar
    FOREIGN_BUILD   the same, but it belongs to deploy:www-data
    GIT_DIR         a repository with the tags `old` (the site) and `new` (the build)
    GIT_INDEX_FILE  a name that no other run has
"""

from .users import AUDITOR, DEPLOY, GUEST, WWW

_KEEP = "--exclude=/logs --exclude=/uploads --exclude=cache/"
_NEW_APP = (
    'new=$(mktemp -d release.XXXXXX); cp -a "$BUILD"/app/* $new; chown --reference=app $new; chmod --reference=app $new'
)

JOBS = {
    "chmod-open": "chmod -R o+rX .",
    "chmod-open-to-group": "chmod -R g+rX .",
    "chmod-close": "chmod -R o= .",
    "chmod-close-to-group": "chmod -R go= .",
    "chown-owner": f"chown -R {DEPLOY.uid} .",
    "chown-group": f"chown -R :{DEPLOY.gid} .",
    "chown-both": f"chown -R {DEPLOY.uid}:{DEPLOY.gid} .",
    "chown-to-www-data": f"chown -R {WWW.uid}:{WWW.gid} .",
    "setfacl-add": f"setfacl -R -m u:{GUEST.uid}:rX .",
    "setfacl-add-default": f"setfacl -R -m u:{GUEST.uid}:rX -m d:u:{GUEST.uid}:rX .",
    "setfacl-remove": f"setfacl -R -x u:{AUDITOR.uid} .",
    "setfacl-remove-all": "setfacl -R -b .",
    "rsync": f'rsync -a --delete {_KEEP} "$BUILD"/ .',
    "rsync-other-owner": f'rsync -a --delete {_KEEP} "$FOREIGN_BUILD"/ .',
    "rsync-no-rights": f'rsync -rltc --delete-after {_KEEP} "$FOREIGN_BUILD"/ .',
    "rsync-delay-updates": f'rsync -aHAX --delay-updates --delete-delay {_KEEP} "$BUILD"/ .',
    "rsync-inplace": 'rsync -a --inplace "$FOREIGN_BUILD"/ .',
    "rsync-chmod-chown": f'rsync -a --delete --chmod=D755,F644 --chown={WWW.uid}:{WWW.gid} {_KEEP} "$BUILD"/ .',
    "tar": 'tar -xf "$BUILD.tar"',
    "cp": 'cp -a "$BUILD"/. .',
    "git-checkout": "export GIT_WORK_TREE=.; git read-tree old; git update-index -q --refresh; git checkout -qf new",
    "mktemp-swap": f"{_NEW_APP}; mv app app.old; mv $new app; rm -r app.old",
    "mktemp-link": f"{_NEW_APP}; mv $new app.2; ln -s app.2 next; mv -T next current",
}
