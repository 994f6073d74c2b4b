#!/usr/bin/env bash
# setup.sh go|go-oldest|kcat|kerberos|valgrind|debian|prometheus|python|python-older|python-oldest|yaml|busybox|helm|minio|node|javascript|chromium|java|java-versions|connect|spring|flink|aiven|avro|schemas|kafka-versions|arm64|nftables|xfs|lint|cargo-deb|cargo-deny|previous-release|older-releases...: installs what these suites need,
# each version pinned: Go modules by go.sum, Python packages by their hashes, Node's by package-lock.json, jars by *.sha256. Exits 3 where a toolchain is missing and cannot be installed.
set -u
source "$(dirname "$0")/broker.sh"

# Compilers and installers end too soon to gain from collecting garbage early, or from the JVM's second compiler.
export GOGC=800 MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}"

# need COMMAND PACKAGE [OPTION...]: the command, installed through apt where it is absent and we may.
need() {
    command -v "$1" >/dev/null && return
    say "installing $2"
    { [ "$(id -u)" = 0 ] && { apt-get install -y -qq "${@:2}" || { apt-get update -qq && apt-get install -y -qq "${@:2}"; }; } >/dev/null 2>&1; }
    command -v "$1" >/dev/null || { say "no $1, and no way to install $2"; exit 3; }
}

setup_oci() {
    need skopeo skopeo --no-install-recommends
    need umoci umoci
    need openssl openssl
}

setup_go() {
    command -v go >/dev/null || need go golang-go
    mkdir -p "$CACHE/bin"
    (cd "$HERE/go" && go mod verify >/dev/null && go build -o "$CACHE/bin/" ./cmd/... && go vet ./...) || exit 1
    (cd "$HERE/go" && go build -modfile=franz-1.21.mod -o "$CACHE/bin/shareworker-1.21" ./cmd/shareworker) || exit 1
}

# The oldest Go clients, by oldest.mod. One of them has a zstd in C.
setup_go_oldest() {
    setup_go
    need cc gcc
    (cd "$HERE/go" && go vet -modfile=oldest.mod -tags oldest ./kafkago03 ./sarama) || exit 1
}

setup_exfat() {
    [[ -w /dev/fuse && -w /dev/loop-control ]] || { say "mounting exFAT takes root, FUSE and loop devices"; exit 3; }
    need mkfs.exfat exfatprogs
    need mount.exfat-fuse exfat-fuse
}

setup_kcat() { need kcat kcat; }

# MIT's KDC and tools, and the Cyrus SASL plugin with which kcat logs in. Each test starts a KDC of its own, so the
# services are turned off, unless the machine had them before.
setup_kerberos() {
    local entry command package
    export DEBIAN_FRONTEND=noninteractive
    need openssl openssl
    need kinit krb5-user
    for entry in /usr/sbin/krb5kdc:krb5-kdc /usr/sbin/kadmin.local:krb5-admin-server; do
        command=${entry%:*} package=${entry#*:}
        [ -x "$command" ] && continue
        need "$command" "$package"
        { service "$package" stop; update-rc.d "$package" disable; } >/dev/null 2>&1
    done
    compgen -G '/usr/lib/*/sasl2/libgssapiv2.so' >/dev/null && return
    apt-get install -y -qq libsasl2-modules-gssapi-mit >/dev/null 2>&1 ||
        { say "no way to install libsasl2-modules-gssapi-mit"; exit 3; }
}

setup_valgrind() { need valgrind valgrind; }

# To build a package, and a Debian to install it in.
setup_debian() {
    need dpkg-shlibdeps dpkg-dev
    need rpmbuild rpm --no-install-recommends
    need mmdebstrap mmdebstrap
    need ip iproute2
}

# For networks with firewalls.
setup_xfs() { need mkfs.xfs xfsprogs; }

setup_nftables() {
    need ip iproute2
    need nft nftables
}

# The server and promtool.
setup_prometheus() {
    need promtool prometheus --no-install-recommends
    need python3 python3
}

# interpreter VERSION: the Python of that version, of the system or of pyenv.
interpreter() {
    local found
    for found in python3 "python$1" "${PYENV_ROOT:-$HOME/.pyenv}/versions/$1".*/bin/python3; do
        [ "$("$found" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null)" = "$1" ] && { echo "$found"; return; }
    done
    return 1
}

# virtual_environment NAME PYTHON REQUIREMENTS: made anew when the requirements have changed.
virtual_environment() {
    local at=$CACHE/$1 python=$2 wanted=$HERE/python/$3
    cmp -s "$wanted" "$at/requirements.txt" && return
    rm -rf "$at"
    "$python" -m venv "$at" || { need pip3 python3-venv && "$python" -m venv "$at"; } || exit 1
    "$at/bin/pip" install -q --no-compile --disable-pip-version-check --require-hashes -r "$wanted" || exit 1
    cp "$wanted" "$at/requirements.txt"
}

# project_environment NAME REQUIREMENTS: a virtual environment of the Python that .python-version names.
project_environment() {
    local version python
    version=$(<"$ROOT/.python-version")
    python=$(interpreter "$version") || { say "no Python $version, for which the packages are pinned"; exit 3; }
    virtual_environment "$1" "$python" "$2"
}

setup_python() { project_environment venv requirements.txt; }

setup_yaml() { project_environment venv-yaml yaml.txt; }

setup_python_older() {
    local python
    python=$(interpreter 3.11) || { say "no Python 3.11, for which the older clients are pinned"; exit 3; }
    setup_python
    virtual_environment venv-older "$python" older.txt
}

setup_python_oldest() {
    local python
    python=$(interpreter 3.6) || { say "no Python 3.6, the last that the oldest clients run under"; exit 3; }
    setup_python
    virtual_environment venv-oldest "$python" oldest.txt
    virtual_environment venv-oldest-aiokafka "$python" oldest-aiokafka.txt
}

# pinned DIRECTORY SUMS: whether the jars there are those of java/SUMS.
pinned() { (cd "$CACHE/$1" 2>/dev/null && sha256sum --status -c "$HERE/java/$2") 2>/dev/null; }
# copy_jars DIRECTORY POM [ARGUMENT...]: what java/POM depends on.
copy_jars() {
    mvn -q -B -f "$HERE/java/$2" "${@:3}" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$CACHE/$1" >&2 || exit 1
}

# Archives the classes that Apache Kafka and its tools load, which halves the CPU time of each later start.
archive_classes() {
    local quick=@$HERE/java/quick.options record=-XX:DumpLoadedClassList
    work_dir classes
    JDK_JAVA_OPTIONS=$record=$WORK/%p.list KIND=kafka broker_start "$WORK/kafka"
    java_run "$record=$WORK/tool.list" org.apache.kafka.tools.ProducerPerformance --bootstrap-server "$BROKER" \
        --topic classes --num-records 1 --record-size 1 --throughput -1 >/dev/null || fail "Apache Kafka takes no record"
    KIND=kafka broker_stop
    # Each list numbers its classes anew.
    awk '!/ source: / { sub(/ id: [0-9]+$/, ""); if (!seen[$0]++) print }' "$WORK"/*.list >"$WORK/classes"
    java "$quick" -Xshare:dump -XX:SharedClassListFile="$WORK/classes" -XX:SharedArchiveFile="$CACHE/jars.jsa.new" \
        -cp "$CACHE/jars/*" >"$WORK/dump.log" || fail "cannot archive the classes: $(tail -n 3 "$WORK/dump.log")"
    mv "$CACHE/jars.jsa.new" "$CACHE/jars.jsa"
}

# Debian 12 has no package of this JDK.
need_jdk() {
    local wanted=25 command found
    for command in java javac; do
        command -v "$command" >/dev/null || { say "no $command: install JDK $wanted or newer"; exit 3; }
        found=$("$command" --version 2>/dev/null | sed -n '1s/^[a-z]* \([0-9]*\).*/\1/p')
        [ "${found:-0}" -ge "$wanted" ] || { say "$(command -v "$command") is too old: install JDK $wanted or newer"; exit 3; }
    done
}

setup_java() {
    need_jdk
    need mvn maven
    if ! pinned jars jars.sha256; then
        rm -rf "$CACHE/jars" "$CACHE/jars.jsa" "$CACHE/classes"
        copy_jars jars pom.xml
        pinned jars jars.sha256 || fail "the jars are not the pinned ones"
    fi
    [ -s "$CACHE/jars.jsa" ] || (archive_classes) || exit 1
    # Checkouts share the cache, so sources are compared by content.
    local sources
    sources=$(cat "$HERE"/java/*.java | sha256sum)
    [ "$(cat "$CACHE/classes/made" 2>/dev/null)" = "$sources" ] && return
    javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -cp "$CACHE/jars/kafka-clients-4.4.0.jar" -d "$CACHE/classes" "$HERE"/java/*.java || exit 1
    echo "$sources" >"$CACHE/classes/made"
}

# jars_of_versions DIRECTORY SUMS ARTIFACT: an artifact and what it needs, in a directory of each version that SUMS names.
jars_of_versions() {
    setup_java
    pinned "$1" "$2" && return
    rm -rf "${CACHE:?}/$1"
    local version
    for version in $(sed 's|.* \(.*\)/.*|\1|' "$HERE/java/$2" | sort -u); do
        copy_jars "$1/$version" versions.pom.xml -Dartifact="$3" -Dkafka.version="$version"
    done
    pinned "$1" "$2" || fail "the jars are not the pinned ones"
}

# The oldest clients that Kafka 4 serves, KIP-896's oldest, and those of the Kafka 4 before.
setup_java_versions() { jars_of_versions java-versions versions.sha256 kafka-clients; }

# The brokers from which a data directory comes.
setup_kafka_versions() { jars_of_versions kafka-versions kafka-versions.sha256 kafka_2.13; }

# application_jars NAME: the dependencies of java/NAME.pom.xml, pinned by java/NAME.sha256.
application_jars() {
    setup_java
    pinned "$1" "$1.sha256" && return
    rm -rf "${CACHE:?}/$1"
    copy_jars "$1" "$1.pom.xml"
    pinned "$1" "$1.sha256" || fail "the jars are not the pinned ones"
}

setup_connect() { application_jars connect; }

setup_spring() { application_jars spring; }

setup_flink() { application_jars flink; }

setup_avro() { application_jars avro; }

# Aiven's tiered storage plugin, and a class that it misses in Kafka 4.4.
setup_aiven() {
    application_jars aiven
    local at=$CACHE/aiven source=$HERE/java/aiven/ByteBufferInputStream.java
    cmp -s "$source" "$at/compat/source" && return
    javac -Xlint:all -Werror -cp "$CACHE/jars/kafka-clients-4.4.0.jar" -d "$at/compat" "$source" || exit 1
    jar cf "$at/compat.jar" -C "$at/compat" org || exit 1
    cp "$source" "$at/compat/source"
}

# Confluent's serializers, and Apicurio as a schema registry.
setup_schemas() {
    local at=$CACHE/apicurio sum=be3a1b4358cf0e4a1b11a8a4dca04ea9c25f575fb70a9fc93d3f2df0f8fbbfd8
    project_environment venv-schemas schemas.txt
    need_jdk
    [ "$(cat "$at/made" 2>/dev/null)" = "$sum" ] && return
    need mvn maven
    rm -rf "$at"
    mvn -q -B -f "$HERE/java/pom.xml" dependency:copy -DoutputDirectory="$at" -Dmdep.stripVersion -Dmdep.stripClassifier \
        -Dartifact=io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all >&2 || exit 1
    local tarball=$at/apicurio-registry-app.tar.gz
    echo "$sum  $tarball" | sha256sum --status -c || fail "the registry's archive is not the pinned one"
    tar -xzf "$tarball" -C "$at" && rm "$tarball" || exit 1
    echo "$sum" >"$at/made"
}

setup_node() {
    need node nodejs
    need npm npm
    # It reads back what kafkajs wrote.
    setup_python
    cmp -s "$HERE/node/package-lock.json" "$CACHE/node/package-lock.json" && [ -d "$CACHE/node/node_modules" ] && return
    rm -rf "$CACHE/node"
    mkdir -p "$CACHE/node"
    cp "$HERE/node/package.json" "$HERE/node/package-lock.json" "$CACHE/node/"
    (cd "$CACHE/node" && npm ci --ignore-scripts --no-audit --no-fund >&2) || { rm -rf "$CACHE/node"; exit 1; }
}

# The console's linter, type checker and browser driver.
setup_javascript() {
    need node nodejs
    need npm npm
    local at=$CACHE/javascript wanted=$ROOT/tests/console
    cmp -s "$wanted/package-lock.json" "$at/package-lock.json" && [ -d "$at/node_modules" ] && return
    rm -rf "$at"
    mkdir -p "$at"
    cp "$wanted/package.json" "$wanted/package-lock.json" "$at/"
    (cd "$at" && npm ci --ignore-scripts --no-audit --no-fund >&2) || { rm -rf "$at"; exit 1; }
}

setup_chromium() {
    setup_javascript
    need chromium chromium --no-install-recommends
    need openssl openssl
}

# Other versions of the linters have other rules. The version of shellcheck is that of Debian 12 and Ubuntu 24.04.
setup_lint() {
    need python3 python3
    virtual_environment venv-lint python3 ../../lint/requirements.txt
    need shellcheck shellcheck
    shellcheck --version | grep -qx 'version: 0.9.0' || { say "shellcheck is not the pinned version, 0.9.0"; exit 3; }
}

# The version that src/package/deb pins. It packs one small package, so optimizing it would take longer than it saves.
setup_cargo_deb() {
    local crate
    crate=$(grep -o 'cargo-deb@[0-9.]*' "$ROOT/src/package/deb")
    grep -qsF "\"${crate/@/ } " "$CACHE/cargo-deb/.crates.toml" && return
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
        cargo install --locked --root "$CACHE/cargo-deb" "$crate" || exit 1
}

# Prebuilt where there is micromamba, because compiling it takes minutes.
setup_cargo_deny() {
    local version=0.19.0 at=$CACHE/cargo-deny
    [ "$("$at/bin/cargo-deny" --version 2>/dev/null)" = "cargo-deny $version" ] && return
    rm -rf "$at"
    command -v micromamba >/dev/null && micromamba create -q -y -p "$at" -c conda-forge "cargo-deny==$version" && return
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
        cargo install --locked --root "$at" "cargo-deny@$version" || exit 1
}

# The shell of the container image.
setup_busybox() { need busybox busybox; }

# Helm, and the control plane that tests/cluster/helm installs the chart in. Prebuilt, because compiling them takes far
# longer than the test.
setup_helm() {
    need openssl openssl
    local at=$CACHE/helm packages=(kubernetes-helm==4.2.0 kubernetes-server==1.34.3 etcd==3.4.16)
    [ "$(cat "$at/made" 2>/dev/null)" = "${packages[*]}" ] && return
    command -v micromamba >/dev/null || { say "no micromamba, which installs Helm and Kubernetes"; exit 3; }
    rm -rf "$at"
    micromamba create -q -y -p "$at" -c conda-forge "${packages[@]}" || { say "cannot install ${packages[*]}"; exit 3; }
    echo "${packages[*]}" >"$at/made"
}

# A cross compiler and an emulator. OpenSSL is prebuilt, because compiling it takes minutes.
setup_arm64() {
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross --no-install-recommends
    need qemu-aarch64 qemu-user --no-install-recommends
    local at=$CACHE/arm64 package=openssl==3.6.4 target=aarch64-unknown-linux-gnu
    [ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target ||
        { say "no Rust standard library for $target"; exit 3; }
    [ "$(cat "$at/made" 2>/dev/null)" = "$package" ] && return
    command -v micromamba >/dev/null || { say "no micromamba, which installs OpenSSL for arm64"; exit 3; }
    rm -rf "$at"
    micromamba create -q -y -p "$at" -c conda-forge --platform linux-aarch64 --no-deps "$package" ||
        { say "cannot install $package"; exit 3; }
    echo "$package" >"$at/made"
}

# An S3 server.
setup_minio() {
    local at=$CACHE/minio package=minio-server==2025.01.20.14.49.07
    [ "$(cat "$at/made" 2>/dev/null)" = "$package" ] && return
    command -v micromamba >/dev/null || { say "no micromamba, which installs MinIO"; exit 3; }
    rm -rf "$at"
    micromamba create -q -y -p "$at" -c conda-forge "$package" || { say "cannot install $package"; exit 3; }
    echo "$package" >"$at/made"
}

# The binaries from which tests/cluster/upgrade starts, built from the repository's history.
setup_previous_release() { build_release "$(tail -n 1 "$ROOT/tests/cluster/releases.txt" | cut -d ' ' -f 2)"; }

setup_older_releases() {
    local commit
    while read -r _ commit; do build_release "$commit" </dev/null; done < <(head -n -1 "$ROOT/tests/cluster/releases.txt")
}

build_release() {
    local commit=$1 release=$CACHE/releases/$1
    [ -x "$release/millstream" ] && return
    git -C "$ROOT" cat-file -e "$commit" || { say "this checkout's history lacks commit $commit"; exit 4; }
    mkdir -p "$release/source"
    git -C "$ROOT" archive "$commit" | tar -x -C "$release/source" || exit 1
    # It is built as tests/run builds the debug broker, so that the same third-party crates fit. The upgrade's load is
    # light, and optimizing the rest would take several times as long as the test.
    python3 "$ROOT/tests/runner/crates.py" "$ROOT/Cargo.lock" "${CARGO_TARGET_DIR:-$ROOT/target}/debug" \
        "$release/source/target/debug" || exit 1
    sed -i '/^\[profile\./,$d' "$release/source/Cargo.toml"
    sed -n '/^\[profile\./,$p' "$ROOT/Cargo.toml" >>"$release/source/Cargo.toml"
    local package setting unoptimized=()
    for package in auth bench broker cli cli-core client console control doctor formats mirror model registry \
        remote schemas; do
        for setting in opt-level=0 debug-assertions=false overflow-checks=false; do
            unoptimized+=(--config "profile.dev.package.millstream-$package.$setting")
        done
    done
    (cd "$release/source" && CARGO_INCREMENTAL=0 cargo build --locked --workspace --exclude perf --exclude instructions \
        --test tune --target-dir target "${unoptimized[@]}") || exit 1
    mv "$release/source/target/debug/millstream" "$release/" && rm -rf "$release/source"
}

mkdir -p "$CACHE"
for kind in "$@"; do
    # Concurrent runs share the cache. The long builds have their own locks, so that they delay nothing else.
    case $kind in
        cargo-deb | cargo-deny | previous-release | older-releases) lock=$kind ;;
        *) lock=toolchains ;;
    esac
    { flock 9 && "setup_${kind//-/_}" 9>&-; } 9>"$CACHE/$lock.lock" || exit
done
