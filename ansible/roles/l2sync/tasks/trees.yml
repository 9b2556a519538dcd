- name: Add further trees
  ansible.builtin.shell: >-
    l2sync tree add --yes
    {% for key, value in l2sync_settings.items() if key.rpartition('.')[0] == 'tree.' + item %}
    --set {{ key.rpartition('.')[2] | quote }}={{ (value if value is string else value | to_json) | quote }}
    {% endfor %}
    -- {{ item | quote }} {{ l2sync_trees[item] | quote }}
  loop: "{{ _l2sync_added_trees }}"
  throttle: 1  # each host asks the others for the tree
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)

- name: Say why a tree waits, as it does while a host is away
  ansible.builtin.debug:
    msg: "{{ item.stdout_lines }}"
  loop: "{{ _l2sync_result.results | selectattr('stdout', 'search', 'sends nothing') | list }}"
  loop_control:
    label: "{{ item.item }}"
