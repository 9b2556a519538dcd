# The line by which each set-up command says that it has changed nothing.
_l2sync_unchanged: "(?m)^nothing changed: "
_l2sync_package_file: /var/cache/l2sync.deb
# For each host: whether the package is current, outdated or missing.
_l2sync_versions: "{{ ansible_play_batch | map('extract', hostvars, ['_l2sync_version', 'stdout']) | list }}"
# How often an upgraded agent is asked, a second apart. A huge index takes minutes to read.
_l2sync_attempts: 300

_l2sync_inviter: "{{ (_l2sync_configured + l2sync_hosts) | first }}"
_l2sync_is_inviter: "{{ inventory_hostname == _l2sync_inviter }}"
_l2sync_is_new: "{{ inventory_hostname not in _l2sync_configured }}"

# The trees that l2sync init knows of. The others need l2sync tree add.
_l2sync_init_trees: >-
  {{ l2sync_trees | list if _l2sync_tree_list is skipped
     else _l2sync_tree_list.stdout | from_json | selectattr('here') | map(attribute='name') | list }}
_l2sync_added_trees: "{{ l2sync_trees | reject('in', _l2sync_init_trees) | list }}"
