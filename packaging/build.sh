#!/usr/bin/env bash
# Packs a build as a Debian package and prints its path. `./x package` calls this script.
#
# usage: build.sh TARGET_DIR [release|debug]
# The result is TARGET_DIR/package/holdfast_VERSION_ARCHITECTURE.deb. That of `debug` is in TARGET_DIR/package/quick.
#
# The package contains the programs, the files of this directory, the documentation, completions and manual pages.
set -euo pipefail
umask 022
cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.."
release=${1:?the folder of the build}/${2:-release} out=$1/package
mapfile -t PROGRAMS <packaging/programs
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree doc=$work/tree/usr/share/doc/holdfast

# Prints a value from [workspace.package].
manifest() { sed -n '/^\[workspace.package\]/,/^$/s/^'"$1"' *= *"\(.*\)"/\1/p' Cargo.toml; }

# Prints the version from Cargo.toml. An untagged tree also gets the commit's time and hash. Its version sorts before
# the upcoming release (~), or after a published one (+).
version() {
    local base tag clean=yes sign="~"
    base=$(manifest version) tag=v$(manifest version)
    base=${base/-/\~} # 1.0.0-rc.1 comes before 1.0.0
    [ -e .git ] || { echo "$base"; return; }
    # ./x release rewrites its results between the checks that build a package.
    local sources=(. ':!docs/verification.*' ':!tests/fuzz/corpus')
    git diff --quiet HEAD -- "${sources[@]}" || clean=no
    if git merge-base --is-ancestor "$tag" HEAD 2>/dev/null; then
        sign=+
        if [ $clean = yes ] && git diff --quiet "$tag" HEAD -- "${sources[@]}"; then echo "$base"; return; fi
    fi
    echo "$base${sign}git$(TZ=UTC git log -1 --abbrev=9 --date=format-local:%Y%m%d%H%M%S --format=%cd.%h)$([ $clean = yes ] || echo .changed)"
}

# Converts CHANGELOG.md to Debian's format, so that apt-listchanges shows it on an upgrade.
changelog() {
    awk -v version="$version" -v by="$maintainer" -v now="$(LC_ALL=C date -uR -d "@$SOURCE_DATE_EPOCH")" '
        function end() { if (begun) printf "\n -- %s  %s\n\n", by, date; begun = 0 }
        /^## / {
            end(); date = now; of = version
            if ($2 != "Unreleased") {
                of = $2; gsub(/[][]/, "", of)
                if ($4 != "") { ("LC_ALL=C date -uR -d " $4) | getline date }
            }
            next
        }
        of == "" || /^$/ { next }
        !begun { printf "holdfast (%s) unstable; urgency=medium\n", of; begun = 1 }
        /^### / { printf "\n  [ %s ]\n", substr($0, 5); next }
        { sub(/^- /, "* "); print "  " $0 }
        END { end() }' CHANGELOG.md
}

# Prints each licence text of the linked crates once, with the crates that use it.
notices() {
    local name folder file sum
    declare -A text=() of=()
    cargo tree --locked -q -e normal --prefix none "${PROGRAMS[@]/#/--package=}" --format '{p}: {l}' |
        grep -v -e '(/' -e '^$' | sed 's/ (\*)$//' | sort -u >"$work/linked"
    # This also downloads the crates that only tests use.
    cargo metadata --locked -q --format-version 1 --filter-platform "$(rustc -vV | sed -n 's/^host: //p')" |
        grep -o '"manifest_path":"[^"]*"' | cut -d'"' -f4 | sed 's:/Cargo.toml$::' >"$work/folders"
    echo "Linked into ${PROGRAMS[*]}:"
    echo
    cat "$work/linked"
    while read -r name; do
        folder=$(grep -F -m 1 "/$name" <(sed 's/$/$/' "$work/folders")) || continue
        while read -r file; do
            sum=$(tr -d '[:space:]' <"$file" | md5sum)
            text[$sum]=$file of[$sum]+="${name%\$} "
        done < <(find "${folder%\$}" -type f -size +0 \( -iname 'licen[sc]e*' -o -iname 'copying*' -o -iname 'notice*' -o -iname 'copyright*' \) ! -name '*.rs' | sort)
    done < <(sed 's/^\([^ ]*\) v\([^: ]*\).*/\1-\2$/' "$work/linked")
    for sum in "${!text[@]}"; do printf '%s\t%s\n' "${of[$sum]% }" "${text[$sum]}"; done | sort | while IFS=$'\t' read -r name file; do
        printf '\n%s\n%s\n\n' "$(printf '=%.0s' {1..80})" "$name" | fold -sw 100
        cat "$file"
    done
    printf '\n%s\n%s\n\n' "$(printf '=%.0s' {1..80})" "certificates for Secure Boot"
    cat core/vm/certificates/LICENSE
    # The daemon also serves the web console's libraries, unmodified.
    find console/vendor -type f -iname 'licen*' | LC_ALL=C sort | while read -r file; do
        printf '\n%s\n%s\n\n' "$(printf '=%.0s' {1..80})" "web console, ${file#console/vendor/}"
        cat "$file"
    done
}

# Prints the shared library packages that the programs need, with minimum versions.
depends() {
    mkdir -p "$work/depends/debian"
    printf 'Source: holdfast\n\nPackage: holdfast\nArchitecture: any\n' >"$work/depends/debian/control"
    (cd "$work/depends" && dpkg-shlibdeps -O "$tree"/usr/bin/*) | sed 's/^shlibs:Depends=//'
}

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || stat -c %Y CHANGELOG.md)
export SOURCE_DATE_EPOCH # fixes all file times, so that the package is reproducible
version=$(version) architecture=$(dpkg --print-architecture)
# A package of the tests' build must neither pass for a release nor replace one.
[ "${2:-release}" = release ] || version+="~quick" out+=/quick
maintainer="${DEBFULLNAME:-Holdfast} <${DEBEMAIL:-holdfast@localhost}>"

mkdir -p "$tree"/{DEBIAN,usr/bin,usr/lib/systemd/system,usr/lib/udev/rules.d,usr/share/man/man1} "$doc" \
    "$tree"/usr/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
for program in "${PROGRAMS[@]}"; do
    # Keep function names for backtraces.
    strip --strip-debug -o "$tree/usr/bin/$program" "$release/$program"
done
install -m 644 packaging/*.{service,socket,slice} "$tree/usr/lib/systemd/system/"
install -D -t "$tree/usr/lib/holdfast" packaging/{refuse-downgrade,remove-devices,update}
install -m 644 packaging/60-holdfast.rules "$tree/usr/lib/udev/rules.d/"
install -m 644 -D packaging/needrestart.conf "$tree/etc/needrestart/conf.d/holdfast.conf"
install -m 644 -D packaging/apt.conf "$tree/etc/apt/apt.conf.d/60holdfast"
printf '%s\n' /etc/apt/apt.conf.d/60holdfast /etc/needrestart/conf.d/holdfast.conf >"$tree/DEBIAN/conffiles"
"$release/holdfast" completions bash >"$tree/usr/share/bash-completion/completions/holdfast"
"$release/holdfast" completions zsh >"$tree/usr/share/zsh/vendor-completions/_holdfast"
"$release/holdfast" completions fish >"$tree/usr/share/fish/vendor_completions.d/holdfast.fish"
"$release/holdfast" manual "$tree/usr/share/man/man1"
install -m 644 packaging/debian/copyright "$doc/"
install -m 644 -D -t "$doc/monitoring" packaging/monitoring/*
# Keep the layout of the source tree, and do not compress, so that relative links between the documents work.
find README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE docs -type f -exec install -m 644 -D {} "$doc/{}" \;
mkdir "$doc/packaging"
ln -s ../monitoring "$doc/packaging/monitoring"
changelog >"$doc/changelog"
notices >"$doc/third-party"
gzip -9n "$tree"/usr/share/man/man1/* "$doc/changelog" "$doc/third-party"

install -m 755 packaging/debian/{preinst,postinst,prerm,postrm} "$tree/DEBIAN/"
depends=$(depends)
sed -e "s|@VERSION@|$version|; s|@ARCHITECTURE@|$architecture|; s|@MAINTAINER@|$maintainer|; s|@DEPENDS@|$depends|" \
    -e "s|@SIZE@|$(du -ks --apparent-size "$tree/usr" | cut -f1)|" \
    packaging/debian/control >"$tree/DEBIAN/control"
(cd "$tree" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$tree/DEBIAN/md5sums"

mkdir -p "$out"
package=$out/holdfast_${version}_$architecture.deb
# The package of another version stays, because a host may have to go back to it.
rm -f "$out/holdfast_${version%%[~+]*}"[_~+]*.deb
dpkg-deb --root-owner-group -Z"${PACKAGE_COMPRESSION:-xz}" --build "$tree" "$package" >/dev/null
echo "$package"
