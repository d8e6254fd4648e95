#!/usr/bin/env bash
# Builds a clean Debian from this host's mirror, as a tar file. Does nothing if the file exists.
#
# usage: bootstrap.sh SUITE VARIANT PACKAGES TAR_FILE
set -euo pipefail
suite=$1 variant=$2 packages=$3 base=$4
[ ! -e "$base" ] || exit 0
own=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
# shellcheck disable=SC2016 # apt fills these in
mirror=$(apt-get indextargets --format '$(CODENAME) $(COMPONENT) $(REPO_URI)' 'Created-By: Packages' |
    awk -v own="$own" '$1 == own && $2 == "main" && !found++ { print $3 }')
# On other distributions, let mmdebstrap choose its default mirror.
[ "$(. /etc/os-release && echo "$ID")" = debian ] || mirror=""
apt-config dump | grep -E '^Acquire::(http|https|Check)' >"$base.conf" || true
echo "Making a clean $suite, once"
mmdebstrap --format=tar --variant="$variant" --include="$packages" --aptopt="$base.conf" "$suite" "$base.part" ${mirror:+"$mirror"} >"$base.log" 2>&1 ||
    { tail -n 5 "$base.log" >&2; echo "no clean $suite could be made" >&2; exit 1; }
mv "$base.part" "$base"
rm "$base.conf" "$base.log"
