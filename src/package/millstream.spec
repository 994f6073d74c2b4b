# rpm.py defines the macros that begin with `millstream_`. The scriptlets do what postinst and postrm do for Debian.

# The files are final: rpmbuild must not strip, compress or add any.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# The format that RHEL 8 reads.
%global _rpmformat 4
# Tells the last scriptlet of an upgrade, because the meaning of its argument depends on the version of rpm.
%global upgrade_marker /run/millstream.upgraded
# Overrides the file in /usr/lib/sysctl.d. Packages up to 0.1.6 owned it, so rpm renames an edited one in their upgrade.
%global local_sysctl /etc/sysctl.d/60-millstream.conf

Name: millstream
Version: %{millstream_version}
Release: %{millstream_release}
Summary: %{millstream_summary}
License: %{millstream_licence}
Packager: %{millstream_packager}

# rpmbuild adds the libraries and symbol versions that the binary needs.
Requires(pre): glibc-common, shadow-utils
Requires(post): coreutils
Requires(posttrans): bash, coreutils, findutils, sed, util-linux
Requires(postun): coreutils
# The broker loads libgssapi_krb5.so.2 when it first uses Kerberos.
Recommends: krb5-libs
# From version 4.19, rpmbuild makes a package require the owners of its files.
Provides: user(millstream), group(millstream)

%description
%{millstream_description}

%install
cp -a "%{millstream_tree}/." "%{buildroot}"

%files -f %{millstream_files}

%pre
set -e
getent group millstream >/dev/null || groupadd --system millstream
getent passwd millstream >/dev/null ||
    useradd --system --gid millstream --home-dir /var/lib/millstream --no-create-home --shell /usr/sbin/nologin millstream

%post
# $1 is the number of installed versions. The directories for data and configuration are not among the package's files,
# so that an upgrade keeps the owners and modes that an administrator has chosen.
if [ "$1" = 1 ]; then
    install -d -o millstream -g millstream -m 750 /var/lib/millstream || exit
    # A removal keeps the data, which the default retention could delete.
    settings=/etc/millstream/server.properties
    if [ -f $settings.rpmsave ] && echo "%{millstream_configuration_sha256}  $settings" | sha256sum --check --status; then
        mv $settings $settings.rpmnew && mv $settings.rpmsave $settings || exit
        echo "The earlier configuration is restored as $settings."
    fi
    systemctl --no-reload preset millstream.service >/dev/null 2>&1 || true
elif [ -e %{local_sysctl} ]; then
    # The link tells the file that is in effect from one that an earlier removal has saved.
    ln -fP %{local_sysctl} %{local_sysctl}.current || true
fi
if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload || true
    if [ "$1" -gt 1 ]; then
        touch %{upgrade_marker}
    fi
fi

%posttrans
if [ ! -e %{local_sysctl} ] && [ %{local_sysctl}.rpmsave -ef %{local_sysctl}.current ]; then
    mv %{local_sysctl}.rpmsave %{local_sysctl} && echo "The edited %{local_sysctl} is restored, and stays in effect."
fi
rm -f %{local_sysctl}.current
# A restart waits until the broker is ready, so it comes after the transaction. It leaves a stopped service alone.
if rm %{upgrade_marker} 2>/dev/null; then
    if /usr/libexec/millstream/check-restart; then
        systemctl try-restart millstream.service || true
    fi
fi

%preun
if [ "$1" = 0 ]; then
    if [ -d /run/systemd/system ]; then
        systemctl stop millstream.service || true
    fi
    systemctl --no-reload disable millstream.service >/dev/null 2>&1 || true
fi

%postun
if [ "$1" = 0 ]; then
    if [ -d /run/systemd/system ]; then
        systemctl --system daemon-reload || true
    fi
    rmdir /etc/millstream 2>/dev/null || true
    if [ -d /var/lib/millstream ] && ! rmdir /var/lib/millstream 2>/dev/null; then
        echo "The data in /var/lib/millstream is kept. To delete it: rm -r /var/lib/millstream"
    fi
fi
