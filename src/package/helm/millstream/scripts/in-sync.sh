#!/bin/sh
# The startup probe: succeeds once this node is a voter, and in the ISR of all its partitions. Kubernetes neither updates
# nor evicts the next pod before that. Partitions without a leader do not count, because no replica can catch up on them.
set -eu

# A node with a new volume serves as an observer first. The voter of its former volume is listed beside it until then.
quorum=$(millstream cluster quorum --timeout 5)
roles=$(echo "$quorum" | while read -r node role _; do [ "$node" != "$NODE_ID" ] || echo "$role"; done)
if [ "$roles" != voter ] && [ "$roles" != leader ]; then
    echo "node $NODE_ID is not yet a voter"
    exit 1
fi

overview=$(millstream cluster --timeout 5)

# The last table lists the partitions that are under-replicated or offline.
echo "$overview" | {
    is_in_table=
    while read -r topic partition leader replicas in_sync _; do
        [ "$partition" = PARTITION ] && is_in_table=yes
        [ "$is_in_table" ] || continue
        [ "$leader" != none ] || continue
        case ",$in_sync," in *",$NODE_ID,"*) continue ;; esac
        case ",$replicas," in *",$NODE_ID,"*)
            echo "node $NODE_ID is not yet in the ISR of $topic-$partition"
            exit 1
            ;;
        esac
    done
}
