- hosts: all
  gather_facts: false
  tasks:
    - copy:
        content: "User-agent: *\n# {{ release }}\n"
        dest: "{{ root }}/robots.txt"
        owner: www-data
        group: www-data
        mode: "0644"
    - template:
        src: settings.php.j2
        dest: "{{ root }}/wp-content/mu-plugins/settings.php"
        owner: www-data
        group: www-data
        mode: "0640"
    - file:
        path: "{{ root }}/{{ below }}"
        state: directory
        recurse: true
        owner: www-data
        group: www-data
        mode: "{{ mode }}"
