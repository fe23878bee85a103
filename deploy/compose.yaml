# Three nodes with TLS on one machine, for development and tests. No port is published: programs
# join the network of this project. See docs/cluster/kubernetes.md.
name: helios

x-container: &container
  image: ${HELIOS_IMAGE:-helios}
  pull_policy: never # the image is built from deploy/Containerfile
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    certificates: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 60s
  shm_size: 256m
  tmpfs: [/tmp]

x-environment: &environment
  HELIOS_PEERS: n1:7101,n2:7101,n3:7101
  HELIOS_COMPANION: n1:7101,n2:7101,n3:7101 # for commands such as helios status

services:
  # Makes the certificates once. Each node gets its own key, and none gets that of the authority.
  certificates:
    <<: *container
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    entrypoint:
      - sh
      - -ec
      - |
        [ -e /ca/ca.crt ] || helios cert init --dir /ca
        for node in n1 n2 n3; do
          [ -e /tls/$$node/node.crt ] || helios cert node --dir /ca --name $$node --host $$node --local --out /tls/$$node
          chown -R 999:999 /tls/$$node
        done
    volumes: [ca:/ca, n1-tls:/tls/n1, n2-tls:/tls/n2, n3-tls:/tls/n3]
  n1:
    <<: *node
    environment: {<<: *environment, HELIOS_NAME: n1, HELIOS_ADVERTISE: "n1:7101"}
    volumes: [n1:/var/lib/helios, n1-tls:/etc/helios/tls:ro]
  n2:
    <<: *node
    environment: {<<: *environment, HELIOS_NAME: n2, HELIOS_ADVERTISE: "n2:7101"}
    volumes: [n2:/var/lib/helios, n2-tls:/etc/helios/tls:ro]
  n3:
    <<: *node
    environment: {<<: *environment, HELIOS_NAME: n3, HELIOS_ADVERTISE: "n3:7101"}
    volumes: [n3:/var/lib/helios, n3-tls:/etc/helios/tls:ro]

volumes: {ca: {}, n1: {}, n2: {}, n3: {}, n1-tls: {}, n2-tls: {}, n3-tls: {}}
