#!/usr/bin/env bash
# Adds files to a signed apt repository, which any web server can serve as a folder. `./x package` calls this script.
#
# usage: repository.sh FOLDER KEY FILE...
# KEY names a secret key in the caller's GnuPG keyring. Each FILE is a Debian package, or an archive for `downloads/`.
# Without a FILE, the script only checks that the key fits the repository.
#
# The repository has the flat format (https://wiki.debian.org/DebianRepository/Format). It keeps earlier files, so that a
# host can go back to an earlier version. It does not expire, because its builder may make no package for years.
set -euo pipefail
umask 022
folder=${1:?the folder of the repository} key=${2:?the key that signs it}
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() { printf '%s: %s\n' "${0##*/}" "$1" >&2; exit 1; }

# Prints the fingerprint of each primary key in gpg's listing.
fingerprints() { awk -F : '/^(pub|sec):/ { is_primary = 1 } /^fpr:/ && is_primary { print $10; is_primary = 0 }'; }

# Signs the file $1, and writes it with its signature to $2.
sign() { gpg --quiet --local-user "$fingerprint" --digest-algo SHA512 --clearsign --output "$2" "$1" || fail "gpg cannot sign with the key $fingerprint"; }

fingerprint=$(gpg --with-colons --list-secret-keys -- "$key" 2>/dev/null | fingerprints) ||
    fail "GnuPG has no secret key '$key'. Import it, or name another one with --key; gpg --list-secret-keys shows the keys"
[ "$(wc -l <<<"$fingerprint")" = 1 ] || fail "several secret keys match '$key'; give the fingerprint of one"
if [ -e "$folder/holdfast.asc" ]; then
    earlier=$(gpg --with-colons --show-keys "$folder/holdfast.asc" | fingerprints) || fail "$folder/holdfast.asc is no key"
    [ "$earlier" = "$fingerprint" ] || fail "$folder is signed with the key $earlier, and its hosts would refuse the key $fingerprint. \
Use the earlier key. If that is lost, delete holdfast.asc there, and give each host the new one"
fi

[ $# -gt 0 ] || exit 0

# The new state is prepared apart, so a failure leaves the repository as it was.
mkdir -p "$work"/{pool,downloads}
for part in pool downloads; do
    [ ! -d "$folder/$part" ] || find "$(realpath "$folder/$part")" -maxdepth 1 -type f -exec ln -s -t "$work/$part" {} +
done
for file; do
    if [[ $file = *.deb ]]; then part=pool; else part=downloads; fi
    cp --remove-destination -- "$file" "$work/$part/"
done

(cd "$work" && apt-ftparchive packages pool >Packages)

# Hosts install the highest version. If that is none of the given packages, an update would succeed without them.
declare -A highest=() highest_file=()
for package in "$work"/pool/*.deb; do
    name=pool/${package##*/}
    grep -qxF "Filename: $name" "$work/Packages" || fail "$folder/$name is no complete package; delete it"
    # shellcheck disable=SC2016 # dpkg-deb expands this
    fields=$(dpkg-deb --show --showformat '${Package} ${Version}' "$package")
    if dpkg --compare-versions "${fields#* }" gt "${highest[${fields% *}]:-}"; then
        highest[${fields% *}]=${fields#* }
        highest_file[${fields% *}]=$name
    fi
done
for file; do
    [[ $file = *.deb ]] || continue
    name=${highest_file[$(dpkg-deb --field "$file" Package)]}
    [ ! -L "$work/$name" ] || fail "hosts would install $folder/$name instead of ${file##*/}, because its version is higher. Delete it, or raise the version"
done

(
    cd "$work"
    gzip -9nk Packages
    release=$(apt-ftparchive -o APT::FTPArchive::Release::Origin=Holdfast release .)
    sign - InRelease <<<"$release"
    (cd downloads && find . -mindepth 1 -printf '%P\0' | sort -z | xargs -0r sha256sum --) | sign - SHA256SUMS.asc
    gpg --armor --export-options export-minimal --export "$fingerprint" >holdfast.asc
)

# Each file is replaced in one step, and before the files that name it.
publish() { install -D -m 644 "$work/$1" "$folder/.part" && mv "$folder/.part" "$folder/$1"; }
mkdir -p "$folder"/{pool,downloads}
while IFS= read -rd '' file; do publish "$file"; done < <(cd "$work" && find pool downloads -type f -print0)
for file in holdfast.asc SHA256SUMS.asc Packages Packages.gz InRelease; do publish $file; done

echo "The repository is $folder. It is signed with the key $fingerprint, and offers:"
awk '/^Package:/ { name = $2 } /^Version:/ { print "  " name, $2 }' "$folder/Packages"
(cd "$folder" && find downloads -type f | sort | sed 's/^/  /')
