# Three nodes, each both broker and controller, for Kubernetes 1.28 or later. Before `kubectl apply -f kubernetes.yaml`,
# push the image of docs/containers.md to your registry, and name it below. The Helm chart of docs/kubernetes.md adds
# TLS, SASL, racks and access from outside.
#
# Clients in the Kubernetes cluster connect to millstream.NAMESPACE.svc:9092. No listener has encryption or
# authentication: see docs/security.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: millstream
data:
  server.properties: |
    process.roles=broker,controller
    controller.quorum.voters=0@millstream-0.millstream-nodes:9093,1@millstream-1.millstream-nodes:9093,2@millstream-2.millstream-nodes:9093
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093
    controller.listener.names=CONTROLLER
    millstream.metrics.listener=0.0.0.0:9644
    # Below the volume's root, which holds lost+found.
    log.dirs=/var/lib/millstream/data
    default.replication.factor=3
    min.insync.replicas=2
    # One shard for each CPU that the pod requests.
    num.shards=2
    # A request reserves no particular CPUs.
    shard.cpus=none
---
# Gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: millstream-nodes
spec:
  clusterIP: None
  # No pod is ready before the voters have found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: millstream
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
---
# The bootstrap address. Each pod logs the link that opens its console, for use with `kubectl port-forward`.
apiVersion: v1
kind: Service
metadata:
  name: millstream
spec:
  selector:
    app.kubernetes.io/name: millstream
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millstream
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millstream
spec:
  serviceName: millstream-nodes
  # The voters above. Run further brokers as another StatefulSet with process.roles=broker.
  replicas: 3
  # The first pod cannot become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
  template:
    metadata:
      labels:
        app.kubernetes.io/name: millstream
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The preStop hook, then a clean shutdown that syncs the logs.
      terminationGracePeriodSeconds: 420
      securityContext:
        runAsNonRoot: true
        runAsUser: 900
        runAsGroup: 900
        fsGroup: 900
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          # It forbids io_uring, so the broker uses epoll. docs/containers.md has a profile that allows io_uring.
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: millstream
      containers:
        - name: millstream
          image: registry.example.org/millstream:0.1.7
          args:
            - --override=node.id=$(NODE_ID)
            - --override=advertised.listeners=PLAINTEXT://$(POD).millstream-nodes.$(NAMESPACE).svc:9092
          env:
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9644}
          resources:
            # Memory beyond the broker's own is its page cache.
            requests: {cpu: "2", memory: 4Gi}
          # Allows half an hour for log recovery after a crash, or for the other voters at the first start.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet: {path: /live, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # In a rolling update, waits up to two minutes for the previous pod to rejoin its ISRs.
            preStop:
              exec:
                command:
                  - timeout
                  - "120"
                  - sh
                  - -c
                  - until millstream cluster check --stop "$NODE_ID"; do sleep 1; done
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: config, mountPath: /etc/millstream, readOnly: true}
            - {name: data, mountPath: /var/lib/millstream}
      volumes:
        - name: config
          configMap:
            name: millstream
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
