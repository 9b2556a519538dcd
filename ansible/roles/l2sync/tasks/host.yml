# Values go through the module shell, quoted: the module command would expand $NAME in them, even within quotes.
- name: List the trees that this host has, or will be invited to
  ansible.builtin.command: l2sync tree list --json
  delegate_to: "{{ _l2sync_inviter if _l2sync_is_new | bool else inventory_hostname }}"
  when: not (_l2sync_is_new | bool and _l2sync_is_inviter | bool)
  register: _l2sync_tree_list
  changed_when: false

# An invitation has all trees. One that is not meant for this host would be copied here, and local files merged into it.
- name: Check that a new host is invited only to its own trees
  ansible.builtin.assert:
    that: _l2sync_unlisted | length == 0
    fail_msg: >-
      l2sync_trees of {{ inventory_hostname }} lacks: {{ _l2sync_unlisted | join(', ') }}.
      A new host gets all trees of {{ _l2sync_inviter }}, which invites it. List them, or put a host without them first
      in l2sync_hosts.
    quiet: true
  vars:
    _l2sync_unlisted: "{{ _l2sync_init_trees | reject('in', l2sync_trees) | list }}"
  when: _l2sync_is_new | bool

- name: Create the first host's trees
  ansible.builtin.shell: |
    tree={{ _l2sync_home }}{{ item[_l2sync_home | length:] | quote }}
    if [ -e "$tree" ]; then echo "nothing changed: $tree"; else install --directory -- "$tree"; fi
  vars:
    _l2sync_home: "{{ item | regex_findall('^~[-\\w.]*(?:/|$)') | join }}"  # unquoted, since l2sync expands it too
  loop: "{{ l2sync_trees.values() | list }}"
  when: _l2sync_is_new | bool and _l2sync_is_inviter | bool
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)

- name: Get an invitation
  when: not _l2sync_is_inviter | bool
  block:
    - name: Run l2sync invite
      ansible.builtin.command: l2sync invite
      delegate_to: "{{ _l2sync_inviter }}"
      register: _l2sync_invitation
      changed_when: false
      no_log: true
  rescue:
    - name: Report the error, which has no secret
      ansible.builtin.fail:
        msg: "{{ _l2sync_invitation.stderr | default('l2sync invite did not run', true) }}"

- name: Write the configuration
  ansible.builtin.include_tasks: init.yml
  vars:
    _l2sync_start: false
  when: _l2sync_is_new | bool and l2sync_settings | length > 0

# Before the start, since settings such as direction and exclude govern the first merge.
- name: Apply the settings
  ansible.builtin.shell: >-
    l2sync config set -- {{ item | quote }}
    {{ (l2sync_settings[item] if l2sync_settings[item] is string else l2sync_settings[item] | to_json) | quote }}
  loop: "{{ l2sync_settings | list }}"
  when: item.rpartition('.')[0] not in _l2sync_added_trees | map('regex_replace', '^', 'tree.')
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)

- name: Start the agent
  ansible.builtin.include_tasks: init.yml
  vars:
    _l2sync_start: true

- name: Enable the gate
  ansible.builtin.command: l2sync service enable gate
  when: l2sync_gate | bool
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)

- name: Enable workloads
  ansible.builtin.shell: l2sync service enable workloads --engine {{ l2sync_engines | map('quote') | join(' --engine ') }}
  when: l2sync_engines | length > 0
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)
