"""The ignore patterns that a new tree gets: the work files of package managers and editors.

Such a file belongs to one run of a program on one host. If it is synced, the same program on another host renames or
removes it under the first one's hands. What programs leave of a user's own files is content, and is not listed:
`*.dpkg-old`, `*.dpkg-bak`, `*.ucf-old`, `*.rpmsave`, `*.rpmorig`, `*.save` and `*~`. Nor is vim's probe `4913`, since
any numbered upload may have that name.
"""

WORK_FILES = (
    # They can be made again, so they don't keep a directory that another host has deleted or renamed.
    "# l2sync: expendable",
    "*.dpkg-new",
    "*.dpkg-tmp",
    "*.dpkg-dist",
    "*.dpkg-remove",  # this and the next: dpkg-maintscript-helper(1), between preinst and postinst
    "*.dpkg-backup",
    "*.ucf-new",
    "*.ucf-dist",
    "*.rpmnew",
    "*;[6-9a-f]" + "[0-9a-f]" * 7,  # rpm appends the time of its transaction; no date such as 20270104 matches
    "*.apk-new",
    ".apk." + "?" * 48,  # a hash of package and path
    ".#*",  # the lock of Emacs
    # These may have unsaved work. The mark also holds for the patterns that users append.
    "# l2sync: precious",
    ".*.sw[m-p]",  # vim counts down from .swp, which is also nano's lock; .swf and .swc are content
    "\\#*#",  # the auto-save file of Emacs
)
