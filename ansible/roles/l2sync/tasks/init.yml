- name: Run l2sync init, and show only its errors
  block:
    - name: Run l2sync init
      ansible.builtin.shell:
        cmd: >-
          l2sync init --cluster {{ l2sync_cluster | quote }}
          {% for name in l2sync_trees if name in _l2sync_init_trees %}
          --tree {{ name | quote }}={{ l2sync_trees[name] | quote }}
          {% endfor %}
          {% for name in l2sync_interfaces %} --interface {{ name | quote }} {% endfor %}
          {% for peer in l2sync_peers %} --peer {{ peer | quote }} {% endfor %}
          {% if l2sync_node %} --node {{ l2sync_node | quote }} {% endif %}
          {% if l2sync_udp | bool %} --udp {% endif %}
          {% if l2sync_harden | bool %} --harden {% endif %}
          {% if not _l2sync_is_inviter | bool %} --invite - {% endif %}
          {% if _l2sync_start %} --start --yes --timeout {{ l2sync_timeout | quote }} {% endif %}
          {{ l2sync_init_options | map('quote') | join(' ') }}
        stdin: "{{ '' if _l2sync_is_inviter | bool else _l2sync_invitation.stdout }}"
      vars:
        ansible_pipelining: true  # or the invitation would be in a temporary file
      register: _l2sync_result
      changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)
      no_log: true
  rescue:
    - name: Report the error, which never quotes the invitation
      ansible.builtin.fail:
        msg: >-
          {{ _l2sync_result.stdout_lines | default([])
             + _l2sync_result.stderr_lines | default(['l2sync init did not run: is l2sync installed?'], true) }}
