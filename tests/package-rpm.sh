#!/usr/bin/env bash
# package-rpm.sh: the RPM from its installation to its removal, with its scriptlets, in a root of its own.
#
# It packs MILLSTREAM (default target/dist/millstream). The root is a Debian with rpm, whose RPM database is empty, so
# dependencies are not resolved here: tests/release checks them. systemctl is a script that records its arguments.
set -u
source "$(dirname "$0")/package-root.sh"

install_next() { inside rpm --force-debian --nodeps --upgrade --replacepkgs /tmp/next.rpm; }

story() {
    local settings=/etc/millstream/server.properties data=/var/lib/millstream output broker=0
    local sysctl=/etc/sysctl.d/60-millstream.conf installed='--no-reload preset millstream.service;--system daemon-reload'
    install_now() { inside rpm --force-debian --nodeps --install /tmp/now.rpm; }
    erase() { inside rpm --force-debian --erase millstream; }
    systemctl_calls() { paste -sd ';' "$DEBIAN/tmp/told" && : >"$DEBIAN/tmp/told"; }
    expect "the packages are there" cp "$WORK"/{earlier,now,next}.rpm "$DEBIAN/tmp"
    expect "there is a loopback interface" ip link set lo up
    expect "there are processes" mount -t proc proc "$DEBIAN/proc"

    output=$(install_now 2>&1) || fail "the installation: $output"
    expect "it installs without systemd and without a warning" same "$output" ""
    expect "it is removed before it has data" erase
    expect "the empty data directory is gone" lacks $data
    expect "the unchanged configuration is gone" lacks /etc/millstream

    expect "a version with kernel settings in /etc is installed" inside rpm --force-debian --install /tmp/earlier.rpm
    echo vm.swappiness=3 >>"$DEBIAN$sysctl"
    expect "it is upgraded" install_next
    expect "its edited kernel settings stay in effect" grep -qx vm.swappiness=3 "$DEBIAN$sysctl"
    expect "the upgrade is removed" erase
    mv "$DEBIAN$sysctl"{,.rpmsave}
    expect "that version is installed beside saved settings" inside rpm --force-debian --install /tmp/earlier.rpm
    expect "it is upgraded without an edit" install_next
    expect "nothing overrides the packaged settings" same "$(cd "$DEBIAN" && echo etc/sysctl.d/*millstream*)" "${sysctl#/}.rpmsave"
    expect "that upgrade is removed" erase

    pretend_systemd
    expect "it installs where its user exists" install_now
    expect "the service follows the presets, and is not started" same "$(systemctl_calls)" "$installed"
    expect "the kernel settings are in /usr/lib" has /usr/lib/sysctl.d/60-millstream.conf
    expect "its files are as they were packed" inside rpm --verify --nodeps millstream
    expect "only the service reads the configuration" same "$(mode $settings)" root:millstream:640
    expect "the service owns the data directory" same "$(mode $data)" millstream:millstream:750
    expect "its user cannot log in" grep -q "^millstream:.*:$data:/usr/sbin/nologin$" "$DEBIAN/etc/passwd"
    echo num.partitions=1 >>"$DEBIAN$settings"
    expect "the unit's command starts the broker" start
    expect "a record is produced" inside sh -c 'echo kept | millstream produce first'

    pretend_systemd
    inside chmod 660 $settings
    inside chmod 700 $data
    inside chmod 751 /etc/millstream
    echo vm.swappiness=2 >"$DEBIAN$sysctl"
    expect "an upgrade restarts a running service" upgrade restarts
    expect "it does not stop or disable it" same "$(systemctl_calls)" \
        "--system daemon-reload;try-restart millstream.service"
    expect "only the newer version is installed" same "$(inside rpm --query --queryformat '%{VERSION}' millstream)" 99.0.0
    expect "the edited configuration stays" grep -qx num.partitions=1 "$DEBIAN$settings"
    expect "the new one is beside it" grep -q 'What is new' "$DEBIAN$settings.rpmnew"
    expect "local kernel settings stay" grep -qx vm.swappiness=2 "$DEBIAN$sysctl"
    expect "chosen modes stay" same "$(mode $settings) $(mode $data)" "root:millstream:660 millstream:millstream:700"
    expect "so does that of the configuration's directory" same "$(mode /etc/millstream)" root:root:751
    expect "SIGTERM stops the broker" stop
    expect "the broker starts again" start
    expect "the record is still there" same "$(inside millstream consume first --exit)" kept

    pretend_systemd
    echo num.shards=one >>"$DEBIAN$settings"
    expect "an upgrade does not restart a service that would not start" upgrade refuses
    expect "it says why" grep -q 'server.properties:.*num.shards' "$DEBIAN/tmp/said"
    expect "SIGTERM stops it again" stop

    : >"$DEBIAN/tmp/told"
    output=$(erase 2>&1) || fail "the removal: $output"
    expect "the removal stops and disables the service" same "$(systemctl_calls)" \
        "stop millstream.service;--no-reload disable millstream.service;--system daemon-reload"
    expect "nothing of it is left in /usr" same "$(cd "$DEBIAN" && find usr -name '*millstream*')" ""
    expect "the edited configuration is saved" grep -qx num.partitions=1 "$DEBIAN$settings.rpmsave"
    expect "the data stays" grep -q kept "$DEBIAN$data/first-0/00000000000000000000.log"
    expect "it says so" grep -q "The data in $data is kept" <<<"$output"
    expect "the user stays" inside id millstream

    expect "it installs again" install_now
    expect "the earlier upgrades cause no restart" same "$(systemctl_calls)" "$installed"
    expect "the kept data has its configuration back" grep -qx num.partitions=1 "$DEBIAN$settings"
    expect "it is removed again" erase
    echo num.partitions=2 >"$DEBIAN$settings"
    expect "it installs beside a new configuration" install_now
    expect "the saved one does not replace that" same "$(cat "$DEBIAN$settings")" num.partitions=2
}

# Makes $WORK/earlier.rpm, which has only the kernel settings, as the packages up to 0.1.6 had them.
build_earlier() {
    cat >"$WORK/earlier.spec" <<'END'
Name: millstream
Version: 0.0.1
Release: 1
Summary: An earlier version
License: none
%description
%install
mkdir -p %{buildroot}/etc/sysctl.d
echo vm.swappiness=1 >%{buildroot}/etc/sysctl.d/60-millstream.conf
%files
%config(noreplace) /etc/sysctl.d/60-millstream.conf
END
    rpmbuild -bb --quiet --define "_topdir $WORK/earlier" --define "_dbpath $WORK/earlier/database" "$WORK/earlier.spec" &&
        mv "$WORK"/earlier/RPMS/*/*.rpm "$WORK/earlier.rpm"
}

work_dir package-rpm
expect "an earlier version is made" build_earlier
build_debs
for version in now next; do
    built=$(src/package/rpm.py "$WORK/$version.deb" "$WORK") || fail "cannot build $version.rpm"
    mv "$built" "$WORK/$version.rpm"
done
run_story passwd,libssl3,rpm
