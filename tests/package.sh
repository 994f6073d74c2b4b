#!/usr/bin/env bash
# package.sh: the Debian package from its installation to its purge, in a Debian of its own.
#
# It packs MILLSTREAM (default target/dist/millstream).
set -u
source "$(dirname "$0")/package-root.sh"

install_next() { inside dpkg --force-confdef --install /tmp/next.deb; }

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
    expect "a newer version takes its place" install_next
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
    expect "it is installed once more" install_next
    expect "a mode that was chosen stays" same "$(mode $settings)" root:millstream:664
    inside sh -c "chown root:root $settings && chmod 644 $settings && mkdir -p /etc/systemd/system/millstream.service.d"
    printf '[Service]\nUser=kafka\n' >"$DEBIAN/etc/systemd/system/millstream.service.d/user.conf"
    expect "it is installed for a service with another user" install_next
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

work_dir package
build_debs
run_story passwd,libssl3
