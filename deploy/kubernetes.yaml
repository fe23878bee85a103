# Three nodes with TLS. The secret helios-tls and the image must exist: see docs/cluster/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: helios
  labels: {app.kubernetes.io/name: helios}
spec:
  clusterIP: None
  # The companions must find each other before any pod is ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: helios}
  ports:
    - {name: postgres, port: 5432}
    - {name: companion, port: 7101}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: helios
  labels: {app.kubernetes.io/name: helios}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: helios}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: helios
  labels: {app.kubernetes.io/name: helios}
spec:
  serviceName: helios
  replicas: 3
  # A pod is ready only if most companions run, so the pods must not wait for each other.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: helios}
  template:
    metadata:
      labels: {app.kubernetes.io/name: helios}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables could begin with HELIOS_
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: helios}
      containers:
        - name: helios
          image: registry.invalid/helios:VERSION # your image, from deploy/Containerfile
          env:
            - name: HELIOS_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: HELIOS_ADVERTISE
              value: $(HELIOS_NAME).helios.$(NAMESPACE).svc:7101
            - name: HELIOS_PEERS
              value: helios-0.helios.$(NAMESPACE).svc:7101,helios-1.helios.$(NAMESPACE).svc:7101,helios-2.helios.$(NAMESPACE).svc:7101
            - name: HELIOS_COMPANION # for commands such as helios status
              value: $(HELIOS_PEERS)
            - name: HELIOS_WAL_BUFFER_SIZE # counts towards the limit of memory
              value: 128MB
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: companion, containerPort: 7101}
          readinessProbe:
            httpGet: {path: /ready, port: companion, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          # Only a companion that hangs is restarted. The companion looks after PostgreSQL.
          livenessProbe:
            httpGet: {path: /liveness, port: companion, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/helios}
            - {name: shm, mountPath: /dev/shm}
            - {name: tmp, mountPath: /tmp}
            # A pod sees only its own key.
            - {name: tls, readOnly: true, mountPath: /etc/helios/tls/ca.crt, subPath: ca.crt}
            - {name: tls, readOnly: true, mountPath: /etc/helios/tls/node.crt, subPathExpr: $(HELIOS_NAME).crt}
            - {name: tls, readOnly: true, mountPath: /etc/helios/tls/node.key, subPathExpr: $(HELIOS_NAME).key}
      volumes:
        - name: shm
          emptyDir: {medium: Memory}
        - name: tmp
          emptyDir: {}
        - name: tls
          secret: {secretName: helios-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
