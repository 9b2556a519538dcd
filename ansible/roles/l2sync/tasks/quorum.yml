- name: Ask the members for their names
  ansible.builtin.command: l2sync status --json
  loop: "{{ l2sync_quorum }}"
  delegate_to: "{{ item }}"
  register: _l2sync_statuses
  changed_when: false
  failed_when: not _l2sync_statuses.stdout

- name: Ask them whether they are in the quorum
  ansible.builtin.command: l2sync quorum status
  loop: "{{ l2sync_quorum }}"
  delegate_to: "{{ item }}"
  register: _l2sync_roles
  changed_when: false
  failed_when: _l2sync_roles.rc not in [0, 1, 3]  # a member, none, a member without a majority

- name: Start the quorum, and add the members
  ansible.builtin.shell: l2sync quorum {{ item | map('quote') | join(' ') }}
  loop:
    - [start]
    - "{{ ['add', '--'] + _l2sync_names }}"
  vars:
    _l2sync_names: >-
      {{ _l2sync_statuses.results | map(attribute='stdout') | map('from_json') | map(attribute='node.name') | list }}
    _l2sync_members: "{{ _l2sync_roles.results | rejectattr('rc', 'eq', 1) | map(attribute='item') | list }}"
  delegate_to: "{{ (_l2sync_members + l2sync_quorum) | first }}"
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)
