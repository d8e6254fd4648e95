# shellcheck shell=bash
# Lints and tests the Ansible collection in integrations/ansible: `./x test ansible`, and a part of `./x test --all`.

# The packages of the containers on which the role is tested: a minimal server, and what Holdfast's package depends on.
readonly ANSIBLE_HOST_PACKAGES=systemd,systemd-sysv,dbus,openssh-server,sudo,python3,curl,iproute2,nftables,procps

own_release() { sed -n 's/^VERSION_CODENAME=//p' /etc/os-release; }
ansible_debian() { echo "$(target_dir)/ansible-hosts/$(own_release)-$(cksum <<<$ANSIBLE_HOST_PACKAGES | cut -d ' ' -f 1).tar"; }

install_ansible() {
    install_packages python3-venv iproute2
    install_python_programs "ansible-core and ansible-lint" integrations/ansible/tests/requirements.txt "$(target_dir)/ansible" ansiblelint
}

# Provides a clean Debian of this machine's release, on which this machine's build runs.
install_role_hosts() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $PACKAGE_TEST_PACKAGES openssh-client e2fsprogs dpkg-dev
    mkdir -p "$(target_dir)/ansible-hosts"
    as_root tests/fixtures/debian/bootstrap.sh "$(own_release)" apt $ANSIBLE_HOST_PACKAGES "$(ansible_debian)" ||
        fail "the Debian for the role's test could not be built; see the output above"
}

# Tests the programs that are built. The arguments name the checks of the script run.sh.
test_ansible() {
    local package='' work; work=$(target_dir)/ansible-work
    as_root rm -rf --one-file-system "$work"
    mkdir -p "$work"
    PATH=$(target_dir)/ansible/bin:$PATH pack_collection "$work/collection"

    if [[ " $* " = *" role "* ]]; then
        install_role_hosts
        ln -s "$(dirname "$(binary)")" "$work/debug"
        package=$(PACKAGE_COMPRESSION=none packaging/build.sh "$work" debug) || fail "the package could not be built; see the output above"
    fi

    as_root env PATH="$(target_dir)/ansible/bin:$PATH:/usr/sbin" CARGO_TARGET_DIR="$(target_dir)" HOLDFAST_BIN="$(binary)" \
        HOLDFAST_ANSIBLE_DEBIAN="$(ansible_debian)" HOLDFAST_ANSIBLE_PACKAGE="$package" integrations/ansible/tests/run.sh "$work" "$@"
}

# Runs `./x test ansible`. The arguments choose among lint, modules and role.
run_ansible_tests() {
    local programs; mapfile -t programs <packaging/programs
    local check
    for check; do [[ $check = @(lint|modules|role) ]] || bad "test ansible takes lint, modules or role, and not '$check'"; done
    [ $# -gt 0 ] || set -- lint modules role
    lock_tests

    # shellcheck disable=SC2086 # lists of words
    install_packages $BUILD_PACKAGES $CLIENT_PACKAGES $VM_PACKAGES
    install_toolchain
    build_programs "${programs[@]}"
    make_image
    install_ansible
    test_ansible "$@"
}
