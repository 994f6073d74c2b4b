# shellcheck shell=bash
# A Debian root to install packages in, for package.sh and package-rpm.sh.
#
# It lies in memory, with processes, mounts and a loopback interface of its own, so nothing of it outlives the script.
source "$(dirname "${BASH_SOURCE[0]}")/clients/broker.sh"
[ "$(id -u)" = 0 ] || { say "only root can install packages"; exit 3; }
"$HERE/setup.sh" debian cargo-deb || exit
PATH=$CACHE/cargo-deb/bin:$PATH

# expect WHAT COMMAND...: the command succeeds.
expect() {
    "${@:2}" || fail "$1"
    say "ok: $1"
}
same() { [ "$1" = "$2" ] || { say "'$1' instead of '$2'"; return 1; }; }
inside() { chroot "$DEBIAN" "$@"; }
has() { [ -e "$DEBIAN$1" ]; }
mode() { inside stat -c %U:%G:%a "$1"; }
lacks() { [ ! -e "$DEBIAN$1" ]; }

# The broker as systemd starts it: by the unit's own line, as its user, in its directory. `start` takes a wrapper.
of_unit() { sed -n "s/^$1=//p" "$DEBIAN/usr/lib/systemd/system/millstream.service"; }
start() {
    : >"$DEBIAN/tmp/log"
    # shellcheck disable=SC2046 # the line is split into words, as systemd does
    "$@" chroot --userspec="$(of_unit User):$(of_unit User)" "$DEBIAN" \
        env --chdir="$(of_unit WorkingDirectory)" $(of_unit ExecStart) >"$DEBIAN/tmp/log" 2>&1 &
    broker=$!
    for _ in {1..300}; do
        grep -q 'the broker is ready' "$DEBIAN/tmp/log" && return
        kill -0 $broker 2>/dev/null || break
        sleep 0.1
    done
    cat "$DEBIAN/tmp/log" >&2
    return 1
}
stop() { kill -TERM "$broker" && wait "$broker"; }

# A systemd that reports the running broker as the service's process, and only notes what else it is told.
pretend_systemd() {
    mkdir -p "$DEBIAN/run/systemd/system"
    printf '%s\n' '#!/bin/sh' "case \$* in *MainPID*) echo $broker ;; *) echo \"\$*\" >>/tmp/told ;; esac" \
        >"$DEBIAN/usr/bin/systemctl"
    chmod 755 "$DEBIAN/usr/bin/systemctl"
}
# upgrade restarts|refuses: calls the script's `install_next` beside the running broker.
upgrade() {
    local outcome=refuses
    : >"$DEBIAN/tmp/told"
    install_next >"$DEBIAN/tmp/said" 2>&1 || outcome=fails
    if grep -q 'restart.*millstream' "$DEBIAN/tmp/told"; then outcome=restarts; fi
    same $outcome "$1" || { cat "$DEBIAN/tmp/said" >&2; return 1; }
}

# Packs MILLSTREAM as $WORK/now.deb, and as next.deb with a higher version and another server.properties.
build_debs() {
    expect "there is a binary" install -D "$MILLSTREAM" "$WORK/dist/millstream"
    cd "$ROOT" || exit
    CARGO_TARGET_DIR=$WORK expect "the package is built" src/package/deb --no-build --fast --output "$WORK/now.deb"
    dpkg-deb --raw-extract "$WORK/now.deb" "$WORK/next"
    sed -i 's/^Version: .*/Version: 99.0.0-1/' "$WORK/next/DEBIAN/control"
    echo '# What is new.' >>"$WORK/next/etc/millstream/server.properties"
    expect "a newer one is made" dpkg-deb -Znone --build "$WORK/next" "$WORK/next.deb"
}

debian() {
    mount -t tmpfs tmpfs "$DEBIAN" || { say "nothing can be mounted here"; exit 3; }
    mkdir "$DEBIAN/tmp"
    # The release of this machine, whose C library the broker was built with.
    TMPDIR=$DEBIAN/tmp mmdebstrap --quiet --variant=essential --include="$1" \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$DEBIAN/root" || fail "there is no Debian"
    DEBIAN=$DEBIAN/root
    exec unshare --net bash -uc story
}

# run_story PACKAGES: calls the script's `story` in the namespaces of a new root with these comma-separated packages.
run_story() {
    export WORK DEBIAN=$WORK/debian
    mkdir "$DEBIAN"
    export -f say fail expect same inside has mode lacks of_unit start stop pretend_systemd upgrade debian
    export -f install_next story
    unshare --mount --pid --fork --kill-child bash -uc "debian $1" &
    wait $!
}
