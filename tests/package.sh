#!/usr/bin/env bash
# package.sh: the Debian package from its installation to its purge, in a Debian of its own.
#
# It packs MILLSTREAM (default target/dist/millstream). The Debian lies in memory, with
# processes, mounts and a loopback interface of its own, so nothing of it outlives this script.
set -u
source "$(dirname "$0")/clients/broker.sh"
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

# The broker as systemd starts it: by the unit's own line, as its user, in its directory.
of_unit() { sed -n "s/^$1=//p" "$DEBIAN/usr/lib/systemd/system/millstream.service"; }
start() {
    : >"$DEBIAN/tmp/log"
    # shellcheck disable=SC2046 # the line is split into words, as systemd does
    chroot --userspec="$(of_unit User):$(of_unit User)" "$DEBIAN" \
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
# upgrade restarts|refuses: installs the newer package beside the running broker.
upgrade() {
    local outcome=refuses
    : >"$DEBIAN/tmp/told"
    inside dpkg --force-confdef --install /tmp/next.deb >"$DEBIAN/tmp/said" 2>&1 || outcome=fails
    if grep -q 'restart.*millstream' "$DEBIAN/tmp/told"; then outcome=restarts; fi
    same $outcome "$1" || { cat "$DEBIAN/tmp/said" >&2; return 1; }
}

# In the Debian's own namespaces: $DEBIAN is empty, $WORK has the packages.
story() {
    local settings=/etc/millstream/server.properties page said
    expect "the packages are there" cp "$WORK"/{now,next}.deb "$DEBIAN/tmp"
    expect "there is a loopback interface" ip link set lo up
    expect "there are processes" mount -t proc proc "$DEBIAN/proc"

    expect "the package is installed" inside dpkg --install /tmp/now.deb
    expect "its files are as they were packed" same "$(inside dpkg --verify millstream)" ""
    expect "only the service reads the settings" same "$(mode $settings)" root:millstream:640
    for page in millstream millstream-serve millstream-topics-create; do
        expect "$page has a manual page" has "/usr/share/man/man1/$page.1.gz"
    done
    for page in README.md tuning.md third-party-licences.txt docs/{install.md,console.png} \
        docs/monitoring/{dashboard.json,alerts.yaml}; do
        expect "$page is installed" has "/usr/share/doc/millstream/$page"
    done
    expect "the unit's command starts the broker" start
    expect "a record is produced" inside sh -c 'echo kept | millstream produce first'
    expect "the record is consumed" same "$(inside millstream consume first --exit)" kept
    expect "SIGTERM stops the broker" stop

    echo num.partitions=3 >>"$DEBIAN$settings"
    expect "the settings are as earlier versions installed them" inside sh -c "chown root:root $settings && chmod 644 $settings"
    expect "a newer version takes its place" inside dpkg --force-confdef --install /tmp/next.deb
    expect "it is the newer one" same "$(inside dpkg-query -f '${Version}' -W millstream)" 99.0.0-1
    expect "edited settings stay" grep -qx num.partitions=3 "$DEBIAN$settings"
    expect "the upgrade hides them from other users" same "$(mode $settings)" root:millstream:640
    PARTITIONS=2 expect "the broker starts again" start
    expect "the old record is still there" same "$(inside millstream consume first --exit)" kept

    pretend_systemd
    # shellcheck disable=SC2016 # the broker expands it
    printf '%s\n' config.providers=env 'num.partitions=${env:PARTITIONS}' \
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider >>"$DEBIAN$settings"
    expect "an upgrade restarts a service that would start with its variables" upgrade restarts
    inside chmod 600 $settings
    expect "it leaves one running that would not start as its user" upgrade refuses
    expect "it says why" grep -q 'server.properties: Permission denied' "$DEBIAN/tmp/said"
    rm -r "$DEBIAN/run/systemd" "$DEBIAN/usr/bin/systemctl"
    expect "SIGTERM stops it again" stop

    inside chmod 664 $settings
    expect "it is installed once more" inside dpkg --force-confdef --install /tmp/next.deb
    expect "a mode that was chosen stays" same "$(mode $settings)" root:millstream:664
    inside sh -c "chown root:root $settings && chmod 644 $settings && mkdir -p /etc/systemd/system/millstream.service.d"
    printf '[Service]\nUser=kafka\n' >"$DEBIAN/etc/systemd/system/millstream.service.d/user.conf"
    expect "it is installed for a service with another user" inside dpkg --force-confdef --install /tmp/next.deb
    expect "that user can still read the settings" same "$(mode $settings)" root:root:644

    expect "the package is removed" inside dpkg --remove millstream
    expect "the program is gone" lacks /usr/bin/millstream
    expect "the settings stay" has $settings
    said=$(inside dpkg --purge millstream) || fail "the purge: $said"
    expect "a purge takes the settings" lacks /etc/millstream
    expect "it leaves the data" has /var/lib/millstream/first-0/00000000000000000000.log
    expect "it says so" grep -q 'The data in /var/lib/millstream is kept' <<<"$said"
    expect "the user stays" inside id millstream
}

debian() {
    mount -t tmpfs tmpfs "$DEBIAN" || { say "nothing can be mounted here"; exit 3; }
    mkdir "$DEBIAN/tmp"
    # The release of this machine, whose C library the broker was built with.
    TMPDIR=$DEBIAN/tmp mmdebstrap --quiet --variant=essential --include=passwd,libssl3 \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$DEBIAN/root" || fail "there is no Debian"
    DEBIAN=$DEBIAN/root
    exec unshare --net bash -uc story
}

work_dir package
export WORK DEBIAN=$WORK/debian
mkdir "$DEBIAN"

expect "there is a binary" install -D "$MILLSTREAM" "$WORK/dist/millstream"
cd "$ROOT" || exit
CARGO_TARGET_DIR=$WORK expect "the package is built" src/package/deb --no-build --fast --output "$WORK/now.deb"
# A newer one, whose settings are others.
dpkg-deb --raw-extract "$WORK/now.deb" "$WORK/next"
sed -i 's/^Version: .*/Version: 99.0.0-1/' "$WORK/next/DEBIAN/control"
echo '# What is new.' >>"$WORK/next/etc/millstream/server.properties"
expect "a newer one is made" dpkg-deb -Znone --build "$WORK/next" "$WORK/next.deb"

export -f say fail expect same inside has mode lacks of_unit start stop pretend_systemd upgrade story debian
unshare --mount --pid --fork --kill-child bash -uc debian &
wait $!
