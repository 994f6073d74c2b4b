#!/usr/bin/env bash
# The alerts and the dashboard of docs/monitoring/ against Prometheus itself: promtool checks and tests the rules; then a
# server scrapes a broker at work, and every query of the dashboard has to find something. A panel whose description says
# when it is empty may be.
set -u
source "$(dirname "$0")/clients/broker.sh"
"$HERE/setup.sh" prometheus || exit
cd "$ROOT" || exit
work_dir monitoring

promtool check rules docs/monitoring/alerts.yaml || fail "the rules"
promtool test rules tests/monitoring/alerts.test.yaml || fail "the alerts"

read -r metrics web < <(free_ports 2)
broker_start "$WORK/broker" "millstream.metrics.listener=127.0.0.1:$metrics" log.retention.check.interval.ms=1000 \
    log.initial.task.delay.ms=1000
export MILLSTREAM_BOOTSTRAP_SERVER=$BROKER
"$MILLSTREAM" topics create watched -p 2 -c retention.ms=3600000 -c retention.bytes=100000000 || fail "a topic"

cat >"$WORK/prometheus.yml" <<YAML
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: ["$ROOT/docs/monitoring/alerts.yaml"]
scrape_configs: [{job_name: millstream, static_configs: [{targets: ["127.0.0.1:$metrics"]}]}]
YAML
prometheus --config.file="$WORK/prometheus.yml" --storage.tsdb.path="$WORK/series" --web.listen-address="127.0.0.1:$web" \
    >"$WORK/prometheus.log" 2>&1 &

"$MILLSTREAM" consume watched -g readers >"$WORK/consumed" &
produce() {
    seq 1000 | "$MILLSTREAM" produce watched >/dev/null 2>&1 || fail "produce"
    sleep 0.5
}
for _ in {1..20}; do produce; done

# Status 1: a panel is empty or Prometheus does not answer, which may pass. Status 2: an alert fires.
check_dashboard() {
    python3 - "http://127.0.0.1:$web" docs/monitoring/dashboard.json <<'PY'
import json, sys, urllib.parse, urllib.request

server, dashboard = sys.argv[1], json.load(open(sys.argv[2]))

def ask(query):
    for variable, value in {"__rate_interval": "8s", "instance": ".+", "topic": ".+", "group": ".+"}.items():
        query = query.replace("$" + variable, value)
    address = server + "/api/v1/query?" + urllib.parse.urlencode({"query": query})
    return json.load(urllib.request.urlopen(address, timeout=10))["data"]["result"]

failed = 0
for panel in dashboard["panels"]:
    for target in panel.get("targets", []):
        series = len(ask(target["expr"]))
        good = series > 0 or "Empty" in panel["description"]
        failed += not good
        print(f'{"ok    " if good else "FAILED"} {series:3} series  {panel["title"]}')
firing = [alert["metric"]["alertname"] for alert in ask('ALERTS{alertstate="firing"}')]
if firing:
    print("FAILED alerts fire where all is well:", *firing)
sys.exit(2 if firing else bool(failed))
PY
}

# A rate needs two scrapes under load, and the first comes 5 s or more after Prometheus has started.
deadline=$((SECONDS + 90))
until check_dashboard >"$WORK/panels" 2>&1; do
    if (($? != 1 || SECONDS > deadline)); then
        cat "$WORK/panels"
        tail -n 5 "$WORK/prometheus.log" >&2
        fail "the dashboard"
    fi
    produce
done
cat "$WORK/panels"
broker_stop
