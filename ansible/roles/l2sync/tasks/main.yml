- name: Check that the cluster's hosts are known
  ansible.builtin.assert:
    that:
      - inventory_hostname in l2sync_hosts
      - l2sync_quorum is subset(l2sync_hosts)
    fail_msg: Put this host and those of l2sync_quorum into the group l2sync, or list all hosts in l2sync_hosts.
    quiet: true

- name: Install the package
  ansible.builtin.import_tasks: package.yml
  when: l2sync_package | length > 0

# All hosts are asked, so that neither --limit nor a reinstalled first host starts a second cluster.
- name: Find the hosts that are set up
  ansible.builtin.stat:
    path: /etc/l2sync/l2sync.toml
    get_attributes: false
    get_checksum: false
    get_mime: false
  loop: "{{ l2sync_hosts }}"
  delegate_to: "{{ item }}"
  when: inventory_hostname == ansible_play_batch | first  # with run_once, an unreachable host would end the play
  ignore_unreachable: true
  register: _l2sync_files

- name: Tell all hosts
  ansible.builtin.set_fact:
    _l2sync_configured: "{{ _l2sync_answers | selectattr('stat.exists') | map(attribute='item') | list }}"
    _l2sync_all_answer: "{{ _l2sync_answers | length == l2sync_hosts | length }}"
  vars:
    _l2sync_answers: "{{ _l2sync_files.results | selectattr('stat', 'defined') | list }}"
  run_once: true

- name: Check that a cluster exists, or can be started
  ansible.builtin.assert:
    that: _l2sync_configured | length > 0 or (_l2sync_inviter in ansible_play_batch and _l2sync_all_answer | bool)
    fail_msg: No reachable host is set up. To start a new cluster, include {{ _l2sync_inviter }}, and have all hosts up.
    quiet: true

- name: Set up the cluster
  when: not ansible_check_mode
  block:
    - name: Set up the inviting host
      ansible.builtin.include_tasks: host.yml
      when: _l2sync_is_inviter | bool

    - name: Set up the other hosts
      ansible.builtin.include_tasks: host.yml
      when: not _l2sync_is_inviter | bool

    # After all have joined, since a new tree waits for hosts that are away. The first host's files win.
    - name: Add trees on the inviting host
      ansible.builtin.include_tasks: trees.yml
      when: _l2sync_added_trees | length > 0 and _l2sync_is_inviter | bool

    - name: Add trees on the other hosts
      ansible.builtin.include_tasks: trees.yml
      when: _l2sync_added_trees | length > 0 and not _l2sync_is_inviter | bool

    - name: Set up the quorum, after the last batch of hosts
      ansible.builtin.include_tasks: quorum.yml
      when: l2sync_quorum | length > 0 and inventory_hostname == ansible_play_hosts | last
