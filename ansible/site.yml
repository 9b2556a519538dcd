- name: Set up an l2sync cluster
  hosts: l2sync
  become: true
  gather_facts: false
  roles:
    - l2sync
