- name: Copy the package
  ansible.builtin.copy:
    src: "{{ l2sync_package }}"
    dest: "{{ _l2sync_package_file }}"
    mode: "0644"

# Not the module apt, which needs python3-apt and a package source even if all dependencies are there.
- name: Install the package, on one host at a time
  ansible.builtin.shell: |
    set -e
    file={{ _l2sync_package_file }}
    found=$(dpkg-query --show --showformat='${db:Status-Status} ${Version}' l2sync || true)
    if [ "$found" = "installed $(dpkg-deb --field $file Version)" ]; then
        echo "nothing changed: $found"
    else
        install="apt-get install --yes --option DPkg::Lock::Timeout=120 $file"
        $install || { apt-get update && $install; }
    fi
  environment:
    DEBIAN_FRONTEND: noninteractive
  throttle: 1  # an upgrade restarts the agent, and the quorum needs its majority
  register: _l2sync_result
  changed_when: _l2sync_result.stdout is not search(_l2sync_unchanged)
