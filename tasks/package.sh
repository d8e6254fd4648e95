# shellcheck shell=bash
# Builds what users install: `./x package` writes the Debian package, and a signed apt repository with it and the archives.

# The commit of the latest release, from which the suites upgrade. docs/verification.md shows its results.
readonly LAST_RELEASE=67b92471
# The commit of version 0.1, whose stored data every release opens.
readonly FIRST_RELEASE=6d9db9bc
readonly REPOSITORY_PACKAGES="apt-utils gpg gpg-agent"
# The name of the key that `./x package` creates for a builder who names none.
readonly OWN_KEY="Holdfast repository"

# Builds the Debian package, and sets the caller's variable `package` to its path. $1 is `release` or `debug`.
build_package() {
    local programs; mapfile -t programs <packaging/programs
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES dpkg-dev
    install_toolchain

    if [ "$1" = debug ]; then
        HOLDFAST_BIN='' build_programs "${programs[@]}"
        local -x PACKAGE_COMPRESSION=none
    else
        build_release "${programs[@]}"
    fi

    say "Packing"
    package=$(packaging/build.sh "$(target_dir)" "$1") || fail "the package could not be built; see the output above"
}

# Builds the package of the commit $1 by that release's own means, once. Sets the caller's variable `earlier` to its path.
build_earlier_package() {
    local folder; folder=$(target_dir)/earlier/$1
    if [ ! -d "$folder" ]; then
        say "Building the package of the release $1"
        install_packages git
        [ -d "$folder.source" ] || git clone -q --no-checkout . "$folder.source"
        git -C "$folder.source" checkout -q "$1" || fail "this needs the project's whole history"
        env -u CARGO_TARGET_DIR "$folder.source/x" package
        mv "$folder.source/target/package" "$folder"
        rm -rf "$folder.source"
    fi
    earlier=$(echo "$folder"/holdfast_*.deb)
}

# Packs the Ansible collection into the folder $1.
pack_collection() {
    local said
    said=$(LC_ALL=C.UTF-8 ansible-galaxy collection build --force --output-path "$1" integrations/ansible 2>&1 </dev/null) ||
        fail "the collection could not be packed: $said"
}

# Creates the builder's own key, unless it exists. It has no passphrase, so that a script can build packages.
create_own_key() {
    ! gpg --list-secret-keys "=$OWN_KEY" >/dev/null 2>&1 || return 0
    gpg --quiet --batch --passphrase '' --quick-generate-key "$OWN_KEY" ed25519 sign never || fail "gpg cannot create a key"
    say "Created the key \"$OWN_KEY\" in $(gpgconf --list-dirs homedir). Back it up, and keep it secret:" \
        "hosts that trust this key install whatever it signs."
}

make_package() {
    local package profile=release key='' repository='' archives
    while [ $# -gt 0 ]; do
        case $1 in
        --quick) profile=debug ;;
        --key) key=${2:-}; [ -n "$key" ] || bad "--key needs the name or fingerprint of a GnuPG key"; shift ;;
        --repository) [ -n "${2:-}" ] || bad "--repository needs a folder"; repository=$(cd "$called_from" && realpath -m -- "$2"); shift ;;
        *) bad "package does not take '$1'; ./x help shows what it takes" ;;
        esac
        shift
    done

    [ $profile = release ] || [ -z "$repository" ] || bad "a quick package must not reach real hosts, so it has a repository of its own"
    [ $profile = release ] || repository=$(target_dir)/package/quick/repository
    repository=${repository:-$(target_dir)/package/repository}

    # shellcheck disable=SC2086 # a list of words
    install_packages $REPOSITORY_PACKAGES zip ansible-core
    if [ -z "$key" ] && [ -e "$repository/holdfast.asc" ]; then
        key=$(gpg --with-colons --show-keys "$repository/holdfast.asc" | awk -F : '/^fpr:/ && !count++ { print $10 }')
    elif [ -z "$key" ]; then
        create_own_key
        key="=$OWN_KEY"
    fi
    # A wrong key must show before the long build.
    packaging/repository.sh "$repository" "$key"

    build_package $profile
    say "The package is $package."

    archives=${package%/*}/archives
    rm -rf "$archives"
    build_provider
    pack_provider provider "$archives"
    pack_collection "$archives"
    packaging/repository.sh "$repository" "$key" "$package" "$archives"/*
}
