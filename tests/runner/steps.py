"""Every step of tests/run. Of the steps that are ready, the one listed first starts first."""

import shlex
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from rust_tests import ARTIFACTS
from scheduler import CAPACITY, IDLE, Level, Step

DEFAULT, CI, FULL, ON_DEMAND = Level

# Shares of two cores, by a suite's CPU seconds per second in times.txt: about a quarter, a half, one, and more. They
# leave a quarter of the machine to the builds, and for peaks.
LIGHT, HEAVY, BUSY, WHOLE = CAPACITY // 6, CAPACITY // 3, CAPACITY * 2 // 3, CAPACITY
# Nice values: work that most suites are waiting for, that some are, and that few are. The rest fills IDLE time.
URGENT, AWAITED, LATE = 5, 12, 19

# The dependency on the broker under test, which `plan` resolves.
BROKER = "broker"
# The packages and features of plain `cargo test`, so that both use the same builds.
TEST_BUILD = "--profile test --locked"
RUST_TESTS = "python3 tests/runner/rust_tests.py"
UNITTEST = "python3 -m unittest discover -s"
TOOLCHAINS = """lint python kcat java debian go node kafka-versions prometheus connect java-versions go-oldest
    python-older python-oldest valgrind spring flink aiven yaml""".split()
TOOLCHAINS += ["javascript", "chromium", "nftables", "xfs", "busybox", "helm", "minio", "oci", "schemas", "avro"]
TOOLCHAINS += ["arm64", "kerberos", "exfat"]
# The sections that also run against Apache Kafka.
KAFKA_SECTIONS = "clients groups applications load crash compare compare-tools both-ways hostile kafka-go-suite".split()


@dataclass(frozen=True)
class Provider:
    """A broker's binary, and the step after which it is there."""

    step: str | None
    binary: str


def suite(name: str, level: Level, share: int, toolchains: str, command: str, *needs: str, **options) -> Step:
    """A step that drives the broker under test."""
    setups = (f"setup/{toolchain}" for toolchain in toolchains.split())
    return Step(name, command, level, (*setups, *needs, BROKER), share, **options)


def prerequisites(level: Level) -> Iterator[Step]:
    # Building a small test builds the binary with the same features as all other tests.
    debug = f"cargo build {TEST_BUILD} --test tune"
    yield Step("build/debug", debug, ON_DEMAND, nice=URGENT, writes="debug")
    dist = "cargo build --profile dist --locked"
    yield Step("build/dist", f"{dist} -p millstream -p instructions", ON_DEMAND, nice=AWAITED, writes="dist")
    tests = f"cargo test {TEST_BUILD} --no-run --lib --test '*'" + ("" if level == DEFAULT else " --bench '*'")
    # Another run in this checkout may be reading the list.
    artifacts = shlex.quote(str(ARTIFACTS))
    tests += f" --message-format json-render-diagnostics >{artifacts}.$$ && mv {artifacts}.$$ {artifacts}"
    yield Step("build/tests", tests, ON_DEMAND, ("build/debug",), nice=AWAITED, writes="debug")
    instructions = f"{debug} --workspace --exclude perf --bin instructions"
    yield Step("build/instructions", instructions, ON_DEMAND, nice=LATE, writes="debug")
    yield Step("build/perf", f"{dist} -p perf", ON_DEMAND, nice=IDLE, writes="dist")
    yield Step("build/arm64", "tests/proofs/arm64 build", ON_DEMAND, ("setup/arm64",), nice=IDLE, writes="arm64")
    for name in TOOLCHAINS:
        yield Step(f"setup/{name}", f"tests/clients/setup.sh {name}", ON_DEMAND, nice=URGENT, writes="toolchains")
    for name in "cargo-deny", "previous-release", "older-releases", "cargo-deb":
        # Releases reuse the third-party crates of the debug build.
        needs = ("build/debug",) if "release" in name else ()
        yield Step(f"setup/{name}", f"tests/clients/setup.sh {name}", ON_DEMAND, needs, nice=LATE, writes="programs")


def source_checks(level: Level) -> Iterator[Step]:
    def rust(name: str, arguments: str, variables: str = "", needs: tuple[str, ...] = (), **options) -> Step:
        command, needs = f"{variables} {RUST_TESTS} {arguments}", ("build/tests", *needs)
        return Step(name, command, needs=needs, in_cargo_test="--ignored" not in arguments, **options)

    yield Step("fmt", "cargo fmt --all --check", nice=URGENT)
    yield Step("lint/python", "tests/lint/run python", needs=("setup/lint",), nice=URGENT)
    yield Step("lint/shell", "tests/lint/run shell", needs=("setup/lint",), nice=URGENT)
    yield Step("lint/javascript", "tests/lint/run javascript", needs=("setup/javascript",), nice=URGENT)
    yield Step("runner", f"{UNITTEST} tests/runner && {UNITTEST} src/package", share=LIGHT)
    yield rust("unit", "lib", share=BUSY)
    # From CI on, `request-costs` runs these tests with more requests and a tighter limit.
    yield rust("api", "api" if level == DEFAULT else "api --skip request_costs", share=BUSY)
    yield rust("minio", "api minio:: --ignored", needs=("setup/minio",), level=CI, share=HEAVY)
    yield rust("exfat", "api letter_case:: --ignored", needs=("setup/exfat",), level=CI, share=LIGHT)
    # The limit of 50 ms is for an idle machine; beside other suites the same work takes several times the CPU time.
    costs = f"MILLSTREAM_COSTS_BINARY=$MILLSTREAM MILLSTREAM_COSTS_WAIT_MS={50 if level == FULL else 500}"
    yield rust("request-costs", "api request_costs --show-output --test-threads 1", costs, (BROKER,),
               level=CI, share=HEAVY, exclusive=level == FULL, shipped=True)
    yield Step("doc-tests", f"cargo test {TEST_BUILD} --doc", needs=("build/tests",), nice=IDLE, writes="debug",
               in_cargo_test=True)
    yield rust("benches", "bench", level=CI, nice=IDLE)
    tests = Path(__file__).resolve().parent.parent
    targets = {path.stem for path in tests.glob("*.rs")} | {path.parent.name for path in tests.glob("*/main.rs")}
    for name in sorted(targets - {"api", "sim"}):
        yield rust(name, name, share=HEAVY)
    seeds, fresh, clusters = [(100, 25, 23), (150, 25, 69), (1000, 1000, 10000)][level]
    counts = f"SIM_SEEDS={seeds} SIM_FRESH={fresh} SIM_CLUSTERS={clusters} SIM_TRANSACTIONS={(20, 30, 5000)[level]}"
    counts += f" SIM_JOURNALS={(100, 100, 5000)[level]} SIM_TIERS={(2, 4, 1000)[level]}"
    counts += f" SIM_SHARES={(3, 3, 1000)[level]} SIM_EVERYTHING={(3, 6, 3000)[level]}"
    counts += f" SIM_OUTAGES={(12, 60, 3000)[level]}"
    counts += f" SIM_BLACKOUTS={(6, 24, 3000)[level]}"
    counts += f" SIM_HANGS={(3, 12, 300)[level]}"
    counts += f" SIM_STAGED={(48, 48, 3000)[level]} SIM_MIRRORS={(6, 12, 1000)[level]}"
    yield rust("sim", "sim --nocapture", counts, nice=IDLE)
    clippy = "cargo clippy --locked --workspace --all-targets --features mutations -- -D warnings"
    yield Step("clippy", clippy, nice=IDLE, writes="debug")
    # The one step that compiles without `mutations`. It also finds broken links.
    excluded = "--exclude perf --exclude instructions --exclude simulation"
    rustdoc = f"cargo doc --locked --no-deps --lib --workspace {excluded}"
    yield Step("rustdoc", f"RUSTDOCFLAGS='--deny warnings' {rustdoc}", CI, nice=IDLE, writes="debug")
    # These take cargo's lock on its packages, for which the builds would wait.
    for name in "policy", "advisories":
        yield Step(f"deny/{name}", f"tests/lint/deny {name}", CI, ("setup/cargo-deny",), nice=URGENT)
    yield Step("loom", "tests/loom/run", CI, nice=IDLE)
    yield Step("fuzz/guided", "tests/fuzz/run 22", FULL, share=WHOLE, writes="debug")
    yield Step("instructions/test", "tests/proofs/instructions --test-build", CI,
               ("build/instructions", "setup/valgrind"), nice=IDLE)
    yield Step("instructions/dist", "tests/proofs/instructions", FULL, ("build/dist", "setup/valgrind"),
               nice=IDLE, reads="dist", shipped=True)


def clients() -> Iterator[Step]:
    def client(name: str, level: Level, toolchain: str, *commands: str) -> Step:
        command = f"tests/clients/with-broker.sh -- bash -c '{' && '.join(commands)}'"
        share = HEAVY if "java" in toolchain else LIGHT
        # The default run has the newest version of each client.
        return suite(f"clients/{name}", level, share, toolchain, command, shipped=level == DEFAULT)

    def python(environment: str, library: str) -> str:
        return f'"$CACHE/{environment}/bin/python" tests/clients/python/test_{library}.py'

    def kafkajs(package: str) -> str:
        return f"KAFKAJS={package} node --test tests/clients/node/kafkajs.test.js"

    java, oldest_go = "tests/clients/java.sh", "-modfile=oldest.mod -tags=oldest"
    yield client("kcat", DEFAULT, "kcat", "tests/clients/kcat.sh")
    yield client("command-line", DEFAULT, "kcat", "tests/clients/cli.sh")
    yield client("kafka-go", DEFAULT, "go", go_test("./kafkago"))
    yield client("franz-go", DEFAULT, "go", go_test("./franz"))
    yield client("sarama", DEFAULT, "go", go_test("./sarama"))
    yield client("confluent-kafka", DEFAULT, "python", python("venv", "confluent"))
    yield client("kafka-python", DEFAULT, "python", python("venv", "kafka_python"))
    yield client("aiokafka", DEFAULT, "python", python("venv", "aiokafka"))
    yield client("kafkajs", DEFAULT, "node", kafkajs("kafkajs"))
    yield client("oldest-kafkajs", CI, "node", kafkajs("kafkajs-1.8"), kafkajs("kafkajs-1.4"))
    yield client("oldest-sarama", CI, "go-oldest", go_test(f"{oldest_go} ./sarama"))
    yield client("oldest-kafka-go", CI, "go-oldest", go_test(f"{oldest_go} ./kafkago03"))
    for library in "confluent", "kafka_python", "aiokafka":
        oldest = "venv-oldest-aiokafka" if library == "aiokafka" else "venv-oldest"
        yield client(f"older-{library}", CI, "python-older", python("venv-older", library))
        yield client(f"oldest-{library}", CI, "python-oldest", python(oldest, library))
    yield client("kafka-tools", CI, "java", "tests/clients/tools.sh")
    yield client("settings", CI, "java", "tests/clients/settings.sh")
    yield client("java", DEFAULT, "java", java)
    yield client("java-4.2", CI, "java-versions", f"{java} 4.2.0")
    yield client("oldest-java", CI, "java-versions", f"{java} 2.1.0", f"{java} 0.11.0.0")


def go_test(arguments: str) -> str:
    return f"cd tests/clients/go && go test -count=1 -timeout 10m {arguments}"


def groups(run_level: Level) -> Iterator[Step]:
    for level, toolchains, names in [
        (DEFAULT, "java python", "java"),
        (DEFAULT, "go java python", "mixed"),
        (DEFAULT, "python", "confluent-kafka kafka-python aiokafka"),
        (DEFAULT, "go python", "kafka-go franz-go sarama"),
        (CI, "go python", "kafka-go-generations"),
        (DEFAULT, "node", "kafkajs"),
        (FULL, "java-versions python", "java-4.2 older-java oldest-java"),
        (FULL, "python-older", "older-confluent-kafka older-kafka-python older-aiokafka"),
        (FULL, "python-oldest", "oldest-confluent-kafka oldest-kafka-python oldest-aiokafka"),
        (FULL, "node", "older-kafkajs oldest-kafkajs"),
    ]:
        # Members have short session timeouts, so at most three of these run at once.
        for name in names.split():
            yield suite(f"groups/{name}", level, HEAVY, toolchains, f"tests/clients/groups.sh {name}")
    shares = "tests/clients/shares"
    yield suite("groups/shares", DEFAULT, HEAVY, "go python", f"{shares} franz-go franz-go-1.21 librdkafka")
    yield suite("groups/shares-all", FULL, WHOLE, "go java python", f"{shares} --all")
    kills = 50 if run_level == FULL else 3
    yield suite("cluster/share-kills", CI, HEAVY, "go java python", f"{shares} --kills {kills}")


def transactions(level: Level) -> Iterator[Step]:
    kills = [3, 5, 50][level]
    for name, first_level, share, toolchains, arguments in [
        ("libraries", DEFAULT, HEAVY, "java", "libraries java librdkafka"),
        ("other-libraries", CI, LIGHT, "go node", "libraries franz-go sarama kafka-go aiokafka kafkajs"),
        ("spring", FULL, HEAVY, "spring", "libraries spring"),
        *((f"version-{n}", FULL, HEAVY, "java", f"libraries java --transaction-version {n}") for n in (0, 1)),
        ("bank", DEFAULT, HEAVY, "go", f"bank one --kills {kills}"),
        ("bank-mixed", FULL, WHOLE, "go java", "bank mixed"),
        ("bank-three", CI, BUSY, "go", f"bank three --kills {kills}"),
        ("bank-migration", FULL, WHOLE, "go java", "bank migration --kills 10"),
        ("directory", FULL, WHOLE, "java", "directory"),
        *((name, FULL, WHOLE, "java", f"application {name}") for name in ("relay", "streams")),
        ("streams-group", CI, HEAVY, "java", "application streams-group"),
        ("connect", FULL, WHOLE, "connect", "application connect"),
        *((name, FULL, WHOLE, "flink", f"application {name}") for name in ("flink", "flink-pooling")),
    ]:
        command = f"tests/transactions/run {arguments}"
        yield suite(f"transactions/{name}", first_level, share, f"python {toolchains}", command)


def mirroring() -> Iterator[Step]:
    for name, level, share, arguments in [
        ("move", CI, BUSY, "move millstream --kills 2"),
        ("move-3.9", CI, BUSY, "move 3.9.1 --source-brokers 1 --kills 2 --open-in-kafka"),
        ("move-4.4", FULL, WHOLE, "move 4.4 --kills 10 --open-in-kafka"),
        ("secured", CI, HEAVY, "secured 4.4"),
        ("secured-millstream", FULL, HEAVY, "secured millstream"),
        ("sites", CI, HEAVY, "sites"),
    ]:
        yield suite(f"mirroring/{name}", level, share, "go python kafka-versions", f"tests/mirroring/run {arguments}")


def security(run_level: Level) -> Iterator[Step]:
    for name, level, share, toolchains, libraries in [
        ("go", DEFAULT, LIGHT, "go", "millstream kafka-go franz-go sarama"),
        ("python", CI, LIGHT, "node", "confluent-kafka kafka-python aiokafka kafkajs"),
        ("java", CI, HEAVY, "java-versions", "java java-2.1.0"),
        ("older-python", FULL, LIGHT, "python-older", "older-confluent-kafka older-kafka-python older-aiokafka"),
    ]:
        command = f"tests/clients/authentication.sh {libraries}"
        yield suite(f"security/logins-{name}", level, share, f"python {toolchains}", command)
    yield suite("security/tls-clients", CI, BUSY, "go java python", "tests/clients/tls")
    yield Step("security/kerberos-names", "tests/kerberos/names", CI, ("setup/java", "build/tests"), HEAVY)
    yield suite("security/acls", DEFAULT, HEAVY, "java python", "tests/acls/run scenarios")
    yield suite("security/acl-matrix", FULL, WHOLE, "java python", "tests/acls/run matrix")
    yield suite("security/credentials", FULL, WHOLE, "java", "tests/clients/compare-credentials.sh")
    yield suite("security/kerberos", CI, HEAVY, "kerberos java go kcat python", "tests/kerberos/run")
    cases = "" if run_level == FULL else "RESTART_CASES=4 "
    yield suite("security/restarts", CI, LIGHT, "kerberos java python", f"{cases}tests/kerberos/run test_restarts")
    for name in "mixed", "mirror":
        yield suite(f"security/kerberos-{name}", FULL, HEAVY, "kerberos java python", f"tests/kerberos/run test_{name}")


def systems(level: Level, against_kafka: bool) -> Iterator[Step]:
    def size(short: object, full: object) -> object:
        return full if level == FULL else short

    yield suite("both-ways", CI, HEAVY, "go kcat python kafka-versions",
                f"tests/clients/both-ways.sh 3.9.1 {size('', '4.2.0')}")
    yield suite("applications", CI, HEAVY, "connect kcat python",
                f"tests/clients/applications.sh {size('1 10', '1 5 10')}")
    yield suite("clients/keys", CI, BUSY, "go java python", "tests/clients/keys")
    yield suite("compare", CI, HEAVY, "go kcat java", f"tests/clients/compare.sh {size(24, 96)}")
    yield suite("cluster/upgrade", CI, HEAVY, "python previous-release", "tests/cluster/upgrade")
    for version in "0.1.2", "0.1.3", "0.1.4", "0.1.5":
        yield suite(f"cluster/upgrade-{version}", FULL, HEAVY, "python older-releases",
                    f"tests/cluster/upgrade --release {version}")
    cells = "kill/combined/0.1.6 power-cut/single/0.1.6 unstaged/single/kafka"
    yield suite("cluster/rollback", CI, HEAVY, f"java python previous-release {size('', 'older-releases')}",
                f"tests/cluster/rollback {size(cells, '')}")
    yield suite("cluster/events", DEFAULT, HEAVY, "", f"tests/cluster/events --partitions {size(900, 15000)}")
    yield suite("cluster/rebalance-events", DEFAULT, HEAVY, "java python", "tests/cluster/rebalance-events")
    yield suite("cluster/timeline", DEFAULT, BUSY, "python", "tests/cluster/timeline")
    yield suite("cluster/timeline-kafka", FULL, BUSY, "java python", "tests/cluster/timeline kafka")
    yield suite("cluster/blackout", CI, LIGHT, "python", "tests/cluster/blackout")
    yield suite("cluster/no-space", DEFAULT, HEAVY, "java xfs", "tests/cluster/no-space")
    yield suite("package", CI, HEAVY, "debian cargo-deb", "tests/package.sh", shipped=True)
    yield suite("package-rpm", CI, HEAVY, "debian cargo-deb", "tests/package-rpm.sh", shipped=True)
    yield suite("release", CI, HEAVY, "debian cargo-deb oci helm", "tests/release", shipped=True)
    yield suite("environment", CI, HEAVY, "python debian yaml", "tests/environment/run")
    yield suite("load", DEFAULT, HEAVY, "go",
                f"tests/clients/load.sh {size(150, 4096)} {'' if against_kafka else '1 2 4'}", shipped=True)
    yield Step("load/checker", go_test("./cmd/load"), needs=("setup/go",), share=LIGHT)
    yield suite("bench/loads", DEFAULT, LIGHT, "", "tests/cluster/bench Inputs Loads")
    yield suite("bench/faults", CI, HEAVY, "", "tests/cluster/bench Faults Sweeps")
    yield suite("bench/workers", CI, HEAVY, "python", "tests/cluster/bench Workers Machines")
    yield suite("bench/causes", CI, LIGHT, "python", "tests/cluster/causes")
    yield suite("bench/payloads", CI, LIGHT, "", "tests/cluster/payloads")
    yield suite("bench/report", CI, LIGHT, "chromium", "node tests/console/report.js")
    yield suite("bench/sustained", FULL, HEAVY, "java", "tests/cluster/sustained")
    yield suite("bench/kafka", FULL, HEAVY, "java", "tests/cluster/bench ApacheKafka")
    yield suite("monitoring", DEFAULT, HEAVY, "prometheus", "tests/monitoring.sh")
    yield suite("proofs/tls", DEFAULT, HEAVY, "", "tests/proofs/tls Records Refusals Metrics")
    yield suite("proofs/tls-operations", CI, HEAVY, "", "tests/proofs/tls Reloads ConnectionRates Replication")
    yield suite("proofs/zero-copy", DEFAULT, HEAVY, "", "tests/proofs/zero_copy")
    yield suite("proofs/append-uring", DEFAULT, HEAVY, "", f"tests/proofs/append_uring {size(32, 512)}")
    yield suite("proofs/append-ways", CI, HEAVY, "xfs", "tests/proofs/append_ways")
    yield suite("proofs/full-disk", DEFAULT, HEAVY, "", "tests/proofs/full_disk")
    for file_system in ("ext4", "xfs"):
        yield suite(f"proofs/power-cuts-{file_system}", CI, HEAVY, "xfs",
                    f"tests/proofs/power_cuts {size(3, 50)} {file_system}")
    yield suite("proofs/stale-journal", FULL, HEAVY, "java older-releases",
                "tests/clients/stale-journal.sh stale release-fence")
    yield suite("proofs/arm64", FULL, BUSY, "", "tests/proofs/arm64 run", "build/arm64", reads="arm64")
    yield suite("proofs/staging-fence", CI, HEAVY, "java", "tests/clients/stale-journal.sh kafka-fence")

    yield suite("cluster/faults", DEFAULT, BUSY, "java python debian",
                f"tests/cluster/faults --rounds {[3, 9, 200][level]}")
    yield suite("console/pages", DEFAULT, BUSY, "chromium", "node tests/console/pages.js")
    yield suite("console/access", DEFAULT, HEAVY, "chromium", "node tests/console/access.js")
    yield suite("console/administration", DEFAULT, HEAVY, "chromium", "node tests/console/administration.js")
    yield suite("console/answers", DEFAULT, HEAVY, "chromium", "node tests/console/answers.js")
    yield suite("console/decoded", DEFAULT, HEAVY, "chromium", "node tests/console/decoded.js")
    yield suite("console/details", DEFAULT, HEAVY, "chromium", "node tests/console/details.js")
    yield suite("schemas", CI, HEAVY, "schemas", "tests/schemas/run")
    yield suite("schemas/differential", CI, HEAVY, "schemas avro", "tests/schemas/differential")
    yield Step("schemas/compatibility", "tests/schemas/compatibility/run --count 500", CI,
               ("setup/schemas", "build/tests"), HEAVY)
    yield suite("schemas/registry", CI, BUSY, "schemas node", "tests/schemas/registry/run")
    yield suite("doctor/findings", DEFAULT, BUSY, "python", "tests/doctor/run findings")
    yield suite("doctor/kafka", FULL, WHOLE, "java python", "tests/doctor/run kafka")
    yield suite("crash", DEFAULT, BUSY, "go", f"tests/crash/run.sh {size(4, 20)}")
    yield suite("proofs/staging-kills", CI, HEAVY, "go", f"tests/crash/run.sh {size(3, 100)} staging")
    yield suite("walk", CI, BUSY, "java kcat prometheus python", "tests/walk")
    all_clients = "go node java-versions go-oldest python-older python-oldest"
    yield suite("cluster/mixed", DEFAULT, BUSY, f"kcat python java {size('', all_clients)}",
                f"tests/cluster/mixed {size('--controllers 1 kcat confluent-kafka', '')}")
    yield suite("cluster/migration", CI, BUSY, "java python",
                f"tests/cluster/migration {size('--controllers 1 --seconds 1', '--controllers 3')}")
    yield suite("cluster/migration-secured", FULL, WHOLE, "java python",
                "tests/cluster/migration --secured --controllers 1 --seconds 2")
    for name, first_level, share, arguments in [
        ("single", CI, HEAVY, "single"), ("compressed", FULL, HEAVY, "single --compressed"),
        ("rolling", FULL, WHOLE, "rolling"),
    ]:
        yield suite(f"cluster/tiered-migration-{name}", first_level, share, "aiven python",
                    f"tests/cluster/tiered-migration {arguments}")
    for mode, first_level, share in ("directory", CI, HEAVY), ("rolling", FULL, WHOLE):
        yield suite(f"cluster/group-migration-{mode}", first_level, share, "java python",
                    f"tests/cluster/group-migration {mode}")
    yield suite("compare-tools", CI, BUSY, "go kcat java", "tests/clients/compare-tools.sh")
    yield suite("cluster/tools", FULL, WHOLE, "java", f"tests/cluster/tools --controllers {size(1, 3)}")
    yield suite("cluster/throttle", FULL, WHOLE, "java", "tests/cluster/throttle")
    yield suite("cluster/transaction-answers", FULL, HEAVY, "java", "tests/cluster/transaction-answers")
    yield suite("cluster/voters", CI, HEAVY, "java python",
                f"tests/cluster/voters {size('dev dev-ports rolling-restart', '')}")
    blocked = "leader/client/both/reject follower1/client/in/drop leader/controller/in/drop leader/all/out/reject"
    yield suite("cluster/firewall", CI, HEAVY, "python nftables", f"tests/cluster/firewall {size(blocked, '')}")
    differential = "tests/cluster/differential"
    yield suite("cluster/differential", FULL, WHOLE, "java python nftables", f"{differential}/run")
    yield suite("cluster/differential-short", CI, LIGHT, "java python nftables",
                f"{differential}/run --short --broker millstream --jobs 2")
    yield Step("cluster/differential-verdict", f"{UNITTEST} {differential}", CI)
    # 0.1.6 has the planted faults. Once there is a later release, it is among the `older-releases`.
    yield suite("programs/short", CI, BUSY, "go java python previous-release", "tests/programs/run --planted")
    yield suite("programs/all", FULL, WHOLE, "go java python", "tests/programs/run --seeds 200")
    yield Step("programs/verdict", "tests/launch unittest tests.programs.test_verdict", CI, ("setup/python",))
    yield suite("cluster/sick", CI, HEAVY, "python xfs", f"tests/cluster/sick --rounds {size(5, 100)}")
    rounds = size("2 --only freeze", 100)
    yield suite("cluster/sick-ext4", CI, HEAVY, "python", f"tests/cluster/sick --file-system ext4 --rounds {rounds}")
    yield suite("cluster/sick-xfs-inline", CI, HEAVY, "python xfs",
                f"tests/cluster/sick --mount-options defaults --rounds {rounds}")
    rounds = size("2 --only freeze,fill", 100)
    yield suite("cluster/sick-durable", CI, HEAVY, "python xfs", f"tests/cluster/sick --durable --rounds {rounds}")
    yield suite("cluster/sick-topics", CI, HEAVY, "python xfs",
                f"tests/cluster/sick --only topics --shards 2 --rounds {size(1, 20)}")
    yield suite("cluster/sick-second", CI, HEAVY, "python xfs",
                f"tests/cluster/sick --only second --rounds {size(1, 20)}")
    yield suite("cluster/balance", CI, HEAVY, "", "tests/cluster/balance")
    yield suite("cluster/everything", CI, HEAVY, "python minio",
                f"tests/cluster/everything/run --rounds {size('4 --seed 1731', 100)}")
    yield suite("cluster/shared-name", CI, LIGHT, "python nftables", "tests/cluster/shared-name")
    yield suite("cluster/voter-faults", CI, BUSY, "java python debian",
                f"tests/cluster/faults --voters 3 --rounds {size(2, 200)}")
    yield suite("cluster/server-faults", CI, BUSY, "java python debian xfs",
                f"tests/cluster/faults --voters 3 --server --rounds {size(3, 200)}")
    staged = "tests/cluster/faults --voters 3 --set millstream.staging.min.writes.per.second=0"
    yield suite("cluster/power-cuts", FULL, BUSY, "python debian",
                f"{staged} --durable --only kill,power-cut --rounds 50")
    yield suite("cluster/blackouts", FULL, BUSY, "python debian", f"{staged} --only blackout --rounds 25")
    yield suite("cluster/deployments", FULL, HEAVY, "python debian yaml busybox", "tests/cluster/deployments")
    yield suite("cluster/helm", CI, HEAVY, "python debian yaml busybox helm", "tests/cluster/helm")
    yield suite("cluster/quorum", FULL, WHOLE, "java", "tests/cluster/quorum")
    yield suite("cluster/applications", FULL, WHOLE, "java python connect", "tests/cluster/applications")
    yield suite("kafka-go-suite", FULL, WHOLE, "go java", "tests/clients/kafka-go-suite.sh")


def epoll(level: Level) -> Iterator[Step]:
    """Suites again, under a seccomp filter that makes every broker fall back to epoll."""
    filtered = "tests/without-io-uring"
    # These need io_uring or cachestat, which the machine had when they were compiled.
    refused = "_polls_sockets_itself_ _leaves_sockets_to_the_ring probe_finds_read_multi sys::tests::page_cache::"
    skips = " ".join(f"--skip {name}" for name in refused.split())
    yield Step("epoll/unit", f"{filtered} {RUST_TESTS} lib sys:: {skips}", needs=("build/tests",), share=HEAVY)
    yield suite("epoll/startup", DEFAULT, HEAVY, "", "tests/proofs/epoll")
    yield suite("epoll/franz-go", DEFAULT, LIGHT, "go",
                f"{filtered} tests/clients/with-broker.sh -- bash -c '{go_test('./franz')}'")
    # `callers` makes an io_uring in the test's own process.
    yield Step("epoll/api", f"{filtered} {RUST_TESTS} api --skip request_costs --skip callers::", FULL,
               ("build/tests",), WHOLE)
    yield suite("epoll/faults", CI, BUSY, "java python debian",
                f"{filtered} tests/cluster/faults --voters 3 --rounds {50 if level == FULL else 3}")


def servers() -> Iterator[Step]:
    """The cluster suites again, in their short form and under the server profile."""
    # These start no `Cluster`, or have the whole profile.
    others = "deployments", "differential-verdict", "helm", "server-faults"
    for step in *groups(CI), *systems(CI, False):
        section, _, name = step.name.partition("/")
        if section == "cluster" and name not in others:
            yield replace(step, name=f"servers/{name}", command=f"tests/cluster/on-servers {step.command}", level=FULL,
                          needs=tuple(dict.fromkeys((*step.needs, "setup/xfs"))))


def measurements(level: Level) -> Iterator[Step]:
    test = "cargo test --locked -p perf"
    yield Step("build/perf-tests", f"{test} --no-run", ON_DEMAND, nice=IDLE, writes="debug")
    yield Step("perf/unit", test, FULL, ("build/perf-tests",), WHOLE, reads="debug")
    figures = "perf/figures load failover --clusters own --rounds 1 --seconds 1 --warm 1"
    yield suite("perf/cluster", FULL, WHOLE, "python", figures, "build/perf")
    workloads = "perf/workloads --seconds 1 --rounds 1 --warm 1 --rewarm 1 --idle 100"
    yield suite("perf/workloads", FULL, WHOLE, "java go", workloads)
    yield suite("perf/replication", FULL, WHOLE, "python", "perf/replication --check --seconds 10 --rounds 1",
                exclusive=True)
    yield suite("perf/neighbours", FULL, WHOLE, "", "perf/neighbours --brokers millstream --seconds 3", exclusive=True)
    yield suite("perf/smoke", FULL, WHOLE, "", "perf/smoke", "build/perf", exclusive=True)
    yield suite("hostile", CI, WHOLE, "go", f"tests/clients/hostile.sh {'300 2' if level == FULL else '20 0'}",
                exclusive=True, shipped=True)
    yield suite("rebalance", FULL, WHOLE, "java", "tests/clients/rebalance.sh", exclusive=True)
    yield suite("joining", FULL, WHOLE, "java", "tests/clients/joining.sh", exclusive=True)
    yield Step("pgo", "perf/pgo && MILLSTREAM=$(echo target/pgo/*/dist/millstream) perf/smoke", FULL, exclusive=True)


def all_steps(level: Level, against_kafka: bool = False) -> list[Step]:
    """The steps of all levels, with the seeds, rounds and sizes of `level`."""
    suites = [*groups(level), *clients(), *transactions(level), *security(level), *systems(level, against_kafka)]
    suites += mirroring()
    # The largest are also the longest, and small ones fill the end of a run best.
    suites = sorted([*suites, *epoll(level), *servers()], key=lambda step: -step.share)
    return [*prerequisites(level), *source_checks(level), *suites, *measurements(level)]


def select(steps: list[Step], level: Level, names: list[str]) -> set[Step]:
    """The steps of `level`, or those among them that `names` match as a step or a section.

    A name that matches none of them selects from the next level at which it matches."""
    if not names:
        return {step for step in steps if step.level <= level}
    selected = set()
    for name in names:
        matches = [step for step in steps if name in (step.name, step.section)]
        if not matches:
            raise LookupError(f"there is no section or step '{name}'; see --list")
        highest = max(level, min(step.level for step in matches))
        selected.update(step for step in matches if step.level <= highest)
    return selected


def select_shipped(steps: list[Step], names: list[str]) -> set[Step]:
    """The steps of `--shipped`, or those among them that `names` match."""
    return select([step for step in steps if step.shipped], FULL, names)


def plan(steps: list[Step], selected: set[Step], broker: Provider) -> list[Step]:
    """The selected steps and their prerequisites."""

    def resolve(step: Step) -> Step:
        needs = (broker.step if name == BROKER else name for name in step.needs)
        return replace(step, needs=tuple(filter(None, needs)), binary=broker.binary if BROKER in step.needs else None)

    resolved = {step.name: resolve(step) for step in steps}
    names = {step.name for step in selected}
    while missing := {need for name in names for need in resolved[name].needs} - names:
        names |= missing
    return [step for step in resolved.values() if step.name in names]
