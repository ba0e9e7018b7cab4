# shellcheck shell=sh disable=SC2034
# What the scripts that build share: the target, and the tools for its binaries.
# TARGET=aarch64-unknown-linux-gnu cross-builds, with Debian's gcc-aarch64-linux-gnu and qemu-user.

# `scripts/image` also runs on a host with only Docker.
host=$(uname -m | sed s/arm64/aarch64/)-unknown-linux-gnu
target=${TARGET:-$host}
processor=${target%%-*}
strip="strip"
emulator=

if [ "$target" != "$host" ]; then
    strip=$processor-linux-gnu-strip
    emulator=qemu-$processor
    export "CARGO_TARGET_$(echo "$target" | tr a-z- A-Z_)_LINKER=$processor-linux-gnu-gcc"

    for tool in "$processor-linux-gnu-gcc" "$emulator"; do
        command -v "$tool" > /dev/null || {
            echo "TARGET=$target needs $tool: apt install gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user" >&2
            exit 1
        }
    done
fi
