# The role never upgrades the package. An upgrade restarts the daemon, so it must go through the hosts one at a time.
- name: Ask dpkg for the package
  ansible.builtin.command: dpkg-query --status holdfast
  register: holdfast_package_state
  changed_when: false
  failed_when: holdfast_package_state.rc > 1
  check_mode: false

- name: Report that the package would be installed
  ansible.builtin.debug:
    msg: The package would be installed.
  changed_when: true
  when: ansible_check_mode and not holdfast_is_installed | bool

- name: Install the missing package
  when: not ansible_check_mode and not holdfast_is_installed | bool
  block:
    - name: Make a folder for the package file
      ansible.builtin.tempfile:
        state: directory
        path: /var/tmp
      register: holdfast_folder

    - name: Copy the package file
      ansible.builtin.copy:
        src: "{{ holdfast_package }}"
        dest: "{{ holdfast_folder.path }}/holdfast.deb"
        mode: "644"
      when: holdfast_package | length > 0

    # The module apt leaves out what a package file recommends, which includes QEMU.
    # Without --no-remove, apt would settle a conflict by removing the operator's packages.
    - name: Install the package with apt # noqa: command-instead-of-module
      ansible.builtin.command:
        argv: "{{ ['apt-get', '--quiet', '--yes', '--option', 'DPkg::Lock::Timeout=300'] + item }}"
      environment:
        DEBIAN_FRONTEND: noninteractive
      loop:
        - [update]
        - [install, --no-remove, "{{ holdfast_folder.path ~ '/holdfast.deb' if holdfast_package else 'holdfast' }}"]
      changed_when: true

  always:
    - name: Remove the package file
      ansible.builtin.file:
        path: "{{ holdfast_folder.path }}"
        state: absent
      when: holdfast_folder.path is defined
