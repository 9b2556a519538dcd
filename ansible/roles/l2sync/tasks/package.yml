- name: Copy the package
  ansible.builtin.copy:
    src: "{{ l2sync_package }}"
    dest: "{{ _l2sync_package_file }}"
    mode: "0644"

- name: Compare its version with the installed one
  ansible.builtin.shell: |
    set -e
    wanted=$(dpkg-deb --field {{ _l2sync_package_file | quote }} Version)
    case $(dpkg-query --show --showformat='${db:Status-Status} ${Version}' l2sync || true) in
        "installed $wanted") echo current ;;
        "" | not-installed* | config-files*) echo missing ;;
        *) echo outdated ;;
    esac
  register: _l2sync_version
  changed_when: false

# A task for each host. With throttle, the others would still be upgraded after one has failed.
- name: Install the package, on one host at a time
  ansible.builtin.include_tasks: install.yml
  loop: "{{ ansible_play_batch }}"
  loop_control:
    loop_var: _l2sync_turn
  when: not ansible_check_mode and _l2sync_versions | unique != ['current']
