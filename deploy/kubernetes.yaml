# Three nodes in Kubernetes, encrypted and with a password.  First the certificates and the password:
#
#   clients=comitia-clients,comitia
#   comitia tls init certs n1=comitia-0.comitia,$clients n2=comitia-1.comitia,$clients n3=comitia-2.comitia,$clients
#   kubectl create secret generic comitia-certs --from-file=ca.crt=certs/ca.crt \
#     --from-file=n1.crt=certs/n1/tls.crt --from-file=n1.key=certs/n1/tls.key \
#     --from-file=n2.crt=certs/n2/tls.crt --from-file=n2.key=certs/n2/tls.key \
#     --from-file=n3.crt=certs/n3/tls.crt --from-file=n3.key=certs/n3/tls.key
#   kubectl create secret generic comitia-password --from-literal=password="$(openssl rand -hex 24)"
#   kubectl apply -f deploy/kubernetes.yaml
#
# Once the cluster runs, set COMITIA_INITIAL_CLUSTER_STATE below to `existing` and apply this file again, so that empty
# volumes never bootstrap another.
#
# Clients connect to comitia-clients, which leads to pods that are ready.  Operators and Prometheus ask each pod:
# comitia-0.comitia:7201, and so on.  Certificates that are replaced are taken over without a restart.
#
# To leave a service out, set its variable, such as COMITIA_SQL, to "off".  A pod stays ready while any of its
# services works.  If one service matters most, make the readiness probe ask for it alone, as with /readyz/etcd.

apiVersion: v1
kind: Service
metadata:
  name: comitia-clients
  labels: {app: comitia}
spec:
  selector: {app: comitia}
  ports:
    - {name: redis, port: 7001}
    - {name: zookeeper, port: 7301}
    - {name: etcd, port: 7401}
    - {name: sql, port: 7501}
    - {name: couchdb, port: 7601}
---
apiVersion: v1
kind: Service
metadata:
  name: comitia
  labels: {app: comitia}
spec:
  clusterIP: None
  # For the nodes themselves: a new cluster is founded by all its members together, so they need names before any is
  # ready.  Clients would be sent to pods that still wait, load or have a full disk.
  publishNotReadyAddresses: true
  selector: {app: comitia}
  ports:
    - {name: redis, port: 7001}
    - {name: zookeeper, port: 7301}
    - {name: etcd, port: 7401}
    - {name: sql, port: 7501}
    - {name: couchdb, port: 7601}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: comitia
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: comitia}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: comitia
spec:
  serviceName: comitia
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 5  # by then the other members know, too, that it has caught up
  selector:
    matchLabels: {app: comitia}
  template:
    metadata:
      labels: {app: comitia}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001}
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: comitia}
      containers:
        - name: comitia
          image: comitia
          # comitia-0 is n1, and so on.  As in the image, tini reaps orphaned processes.
          command:
            - tini
            - --
            - sh
            - -c
            - n=$((${HOSTNAME##*-} + 1)); exec comitia serve --id $n --tls /certs/n$n
          env:
            - name: COMITIA_MEMBERS
              value: 1=comitia-0.comitia:7101,2=comitia-1.comitia:7101,3=comitia-2.comitia:7101
            - {name: COMITIA_INITIAL_CLUSTER_STATE, value: new}
            - {name: COMITIA_REDIS, value: "0.0.0.0:7001"}
            - {name: COMITIA_ZOOKEEPER, value: "0.0.0.0:7301"}
            - {name: COMITIA_ETCD, value: "0.0.0.0:7401"}
            - {name: COMITIA_SQL, value: "0.0.0.0:7501"}
            - {name: COMITIA_COUCHDB, value: "0.0.0.0:7601"}
            - {name: COMITIA_PEER, value: "0.0.0.0:7101"}
            - {name: COMITIA_HTTP, value: "0.0.0.0:7201"}
            - {name: COMITIA_DATA, value: /data/node}
            - {name: COMITIA_LOG, value: json}
            - {name: COMITIA_PASSWORD_FILE, value: /password/password}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: zookeeper, containerPort: 7301}
            - {name: etcd, containerPort: 7401}
            - {name: sql, containerPort: 7501}
            - {name: couchdb, containerPort: 7601}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          # Set a limit: without one, the quotas follow the whole machine's memory.  At the limit, Kubernetes kills all
          # processes of the container, and not only one engine, unless the kubelet has singleProcessOOMKill.
          # resources: {limits: {memory: 4Gi}}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5  # a long command delays all members together
          startupProbe:  # large data may take an hour to load, and a restart begins again
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            timeoutSeconds: 10
            failureThreshold: 6
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            - {name: password, mountPath: /password, readOnly: true}
      volumes:
        - name: password
          secret: {secretName: comitia-password, defaultMode: 0440}
        - name: certs
          secret:
            secretName: comitia-certs
            defaultMode: 0440
            items:
              - {key: ca.crt, path: n1/ca.crt}
              - {key: n1.crt, path: n1/tls.crt}
              - {key: n1.key, path: n1/tls.key}
              - {key: ca.crt, path: n2/ca.crt}
              - {key: n2.crt, path: n2/tls.crt}
              - {key: n2.key, path: n2/tls.key}
              - {key: ca.crt, path: n3/ca.crt}
              - {key: n3.crt, path: n3/tls.crt}
              - {key: n3.key, path: n3/tls.key}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
