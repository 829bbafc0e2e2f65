#!/bin/sh
# Installs Pyralog {{version}} under ~/.local, or under PYRALOG_PREFIX. The archive is verified against
# a checksum in this script. PYRALOG_URL overrides the download location.
set -eu

version={{version}}
url=${PYRALOG_URL:-{{url}}}
prefix=${PYRALOG_PREFIX:-$HOME/.local}
case $prefix in
  /*) ;;
  *) prefix=$PWD/$prefix ;;
esac

fail() {
  echo "install.sh: $1" >&2
  exit 1
}

fetch() {
  if command -v curl > /dev/null; then
    curl --fail --silent --show-error --location --output "$2" "$1"
  elif command -v wget > /dev/null; then
    wget --quiet --output-document="$2" "$1"
  else
    fail "curl or wget is needed"
  fi || fail "cannot fetch $1"
}

case $(uname -s) in
  Linux) system=linux ;;
  Darwin) system=darwin ;;
  MINGW* | MSYS* | CYGWIN*) fail "on Windows, unpack pyralog-v$version-windows-x64.tar.gz, or use WSL 2" ;;
  *) fail "Pyralog is not available for $(uname -s); it runs on Linux, macOS and Windows" ;;
esac
case $(uname -m) in
  x86_64 | amd64) machine=x64 ;;
  aarch64 | arm64) machine=arm64 ;;
  *) fail "Pyralog is not available for $(uname -m); it runs on x86-64 and arm64" ;;
esac
if [ "$system-$machine" = linux-x64 ] && [ -r /proc/cpuinfo ] && ! grep -qw sse4_2 /proc/cpuinfo; then
  fail "Pyralog needs a CPU with SSE4.2; give a virtual machine the CPU type host or x86-64-v2"
fi
libc=
if [ "$system" = linux ] && ldd --version 2>&1 | grep -qi musl; then
  libc=-musl
fi

name=pyralog-v$version-$system-$machine$libc
case $system-$machine$libc in
  linux-x64) expected='{{sha256:linux-x64}}' ;;
  linux-arm64) expected='{{sha256:linux-arm64}}' ;;
  linux-x64-musl) expected='{{sha256:linux-x64-musl}}' ;;
  linux-arm64-musl) expected='{{sha256:linux-arm64-musl}}' ;;
  darwin-x64) expected='{{sha256:darwin-x64}}' ;;
  darwin-arm64) expected='{{sha256:darwin-arm64}}' ;;
esac
[ -n "$expected" ] || fail "this release was built without $name.tar.gz"
[ -n "$url" ] || fail "this release is not published; set PYRALOG_URL to the URL of its folder"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
fetch "$url/$name.tar.gz" "$scratch/$name.tar.gz"
cd "$scratch"
echo "$expected  $name.tar.gz" > expected
if command -v sha256sum > /dev/null; then
  sha256sum -c expected > /dev/null 2>&1
else
  shasum -a 256 -c expected > /dev/null 2>&1
fi || fail "$name.tar.gz does not match its checksum; nothing was installed"
tar xzf "$name.tar.gz"

mkdir -p "$prefix/bin" "$prefix/share/man/man1"
# Replace by rename, so that a running node is unaffected.
cp "$name/pyralog" "$prefix/bin/.pyralog.$$"
mv "$prefix/bin/.pyralog.$$" "$prefix/bin/pyralog"
cp "$name/share/man/man1/pyralog.1" "$prefix/share/man/man1/"

installed=$("$prefix/bin/pyralog" --version) ||
  fail "$prefix/bin/pyralog was installed but does not run${libc:+; on Alpine, run: apk add libstdc++}"
echo "$installed is in $prefix/bin"
case ":$PATH:" in
  *":$prefix/bin:"*) ;;
  *) echo "that folder is not on your PATH yet: export PATH=\"$prefix/bin:\$PATH\"" ;;
esac
