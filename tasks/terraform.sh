# shellcheck shell=bash
# The provider for Terraform and OpenTofu: `./x provider`, and its story.

readonly PROVIDER=terraform-provider-holdfast PROVIDER_SOURCE=integrations/terraform
# The folder below a home in which `tofu init` looks by itself.
readonly PROVIDER_MIRROR=.terraform.d/plugins/holdfast.local/holdfast/holdfast
readonly OPENTOFU_VERSION=1.11

prepare_provider_build() {
    # shellcheck disable=SC2086 # a list of words
    install_packages $BUILD_PACKAGES
    install_toolchain
}

build_provider() {
    prepare_provider_build
    build $PROVIDER --profile provider --package $PROVIDER
}

# Packs the build of the profile $1 into the folder $2, under the name that `tofu init` expects.
pack_provider() {
    local version archive
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
    archive=$2/${PROVIDER}_${version}_linux_$(dpkg --print-architecture).zip
    install_packages zip
    mkdir -p "$2"
    zip -q -1 --junk-paths --filesync "$archive" "$(target_dir)/$1/$PROVIDER" LICENSE || fail "$archive could not be written"
}

install_provider() {
    [ $# = 0 ] || bad "provider takes no arguments"
    build_provider
    pack_provider provider "$HOME/$PROVIDER_MIRROR"
    say "Installed the provider in $HOME/$PROVIDER_MIRROR"
}

# Provides `tofu`. Debian has no package of it.
install_opentofu() {
    local at; at=$(target_dir)/opentofu
    PATH=$PATH:$at/bin
    if command -v tofu >/dev/null || ! command -v micromamba >/dev/null; then return 0; fi
    say "Installing OpenTofu"
    micromamba create -q -y -p "$at" --override-channels -c conda-forge "opentofu=$OPENTOFU_VERSION" >/dev/null ||
        fail "OpenTofu could not be installed"
}

# Runs the provider's tests against the programs in HOLDFAST_BIN. $1 is the file that lists skipped tests, and
# further arguments select steps of the story.
test_provider() {
    local home; home=$(target_dir)/terraform/home
    install_opentofu
    if ! command -v tofu >/dev/null; then
        say "$PROVIDER_SOURCE/tests/story.py: install OpenTofu or micromamba" >>"$1"
        return 0
    fi
    rm -rf "${home:?}/$PROVIDER_MIRROR"
    pack_provider debug "$home/$PROVIDER_MIRROR"
    # The demo gets a network of its own. All its processes end with the story.
    as_root env HOME="$HOME" PATH="$PATH:/usr/sbin" HOLDFAST_BIN="$(binary)" CARGO_TARGET_DIR="$(target_dir)" \
        unshare --net --pid --fork --kill-child --mount-proc python3 $PROVIDER_SOURCE/tests/story.py "$home" "${@:2}"
}

# Runs `./x test terraform`.
run_provider_tests() {
    lock_tests
    prepare_provider_build
    prepare_quick_tests
    build_programs holdfast{,-guard,-diagnose,-backup-worker} $PROVIDER
    test_provider /dev/stderr "$@"
}
