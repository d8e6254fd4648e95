#!/usr/bin/env bash
# Compiles each file in src/ to one file in dist/, and copies the unmodified libraries to vendor/. Both directories are committed, so you
# need Node only to change the console. dist/SOURCES lists the hash of each file, which lets a test detect stale output.
set -euo pipefail
cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")"
[ -d node_modules ] || npm ci --no-audit --no-fund
node types.mjs
rm -rf dist
node_modules/.bin/tsc -p .
rm -rf vendor/{preact,signals,novnc,xterm}

take() { local to=vendor/$1; shift; mkdir -p "$to"; cp -r "${@/#/node_modules/}" "$to/"; }
take preact preact/{LICENSE,dist/preact.mjs,hooks/dist/hooks.mjs,jsx-runtime/dist/jsxRuntime.mjs}
take signals @preact/signals/{LICENSE,dist/signals.mjs} @preact/signals-core/dist/signals-core.mjs
take novnc @novnc/novnc/{LICENSE.txt,AUTHORS,docs/LICENSE.MPL-2.0,core,vendor}
take xterm @xterm/xterm/{LICENSE,lib/xterm.mjs,css/xterm.css} @xterm/addon-fit/lib/addon-fit.mjs

find vendor -name '*.md' -delete
find src dist vendor -type f | LC_ALL=C sort | xargs sha256sum >SOURCES.new
mv SOURCES.new dist/SOURCES
