l2sync:
  hosts:
    web1:  # the first host: where files differ at the start, its version wins
    web2:
    web3:
      l2sync_trees: {www: /data/www}
  vars:
    l2sync_cluster: web
    l2sync_package: "{{ query('fileglob', playbook_dir + '/../dist/l2sync_*.deb') | first }}"
    l2sync_trees: {www: /srv/www}
    l2sync_settings:
      tree.www.brake_ignore: ["/cache/"]
      tree.www.keep_versions_days: 14
    l2sync_gate: true
    l2sync_quorum: [web1, web2, web3]
