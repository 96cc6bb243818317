# Three members of a dmutex cluster, and two copies of an application, of which one runs at a time.
# Copy this file, and edit the section x-app. See docs/recipes/COMPOSE.md.

x-image: &image dmutex:dev

x-app: &app
  image: busybox:1.37 # Put your image here, and your command into "command".
  # The word after "lock" is the name of the lock. Give each application its own name.
  entrypoint: [/opt/dmutex/dmutex, lock, leader, --]
  command: [sh, -c, 'echo "$$HOSTNAME is the leader, with the fencing token $$DMUTEX_TOKEN"; exec sleep inf']
  user: nobody # Any user will do.
  group_add: ["65532"] # This group can open a member's socket.
  restart: unless-stopped # A leader that loses its lock exits, and must become a standby again.
  stop_grace_period: 15s # "dmutex lock" gives the command 10 seconds to exit.
  depends_on:
    init: {condition: service_completed_successfully}

x-member: &member
  image: *image
  command: [agent]
  environment: # "dmutex recover" reads these settings too.
    DMUTEX_PEERS: m1,m2,m3
    DMUTEX_KEYS: /etc/dmutex/member
    DMUTEX_STATE: /var/lib/dmutex
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 1m # An agent that stops may have to wait for its callers.
  depends_on:
    keygen: {condition: service_completed_successfully}

# A member could not write to an ordinary volume at /run/dmutex, which would belong to root.
x-socket: &socket
  driver_opts: {type: tmpfs, device: tmpfs}

services:
  # Each copy of the application calls another member, so that one of them survives a member's failure.
  app1:
    <<: *app
    hostname: app1
    volumes: ["program:/opt/dmutex:ro", "m1-socket:/run/dmutex:ro"]
  app2:
    <<: *app
    hostname: app2
    volumes: ["program:/opt/dmutex:ro", "m2-socket:/run/dmutex:ro"]

  # A member finds itself in DMUTEX_PEERS by its host name.
  m1:
    <<: *member
    hostname: m1
    volumes: ["keys:/etc/dmutex:ro", "m1-state:/var/lib/dmutex", "m1-socket:/run/dmutex"]
  m2:
    <<: *member
    hostname: m2
    volumes: ["keys:/etc/dmutex:ro", "m2-state:/var/lib/dmutex", "m2-socket:/run/dmutex"]
  m3:
    <<: *member
    hostname: m3
    volumes: ["keys:/etc/dmutex:ro", "m3-state:/var/lib/dmutex", "m3-socket:/run/dmutex"]

  # This service creates the cluster's secret, unless it exists.
  keygen:
    image: *image
    command: [keygen, --keys, /etc/dmutex]
    network_mode: none
    volumes: ["keys:/etc/dmutex"]

  # This service copies the program dmutex into a volume, so that other images need not contain it.
  install:
    image: *image
    command: [install, /opt/dmutex]
    network_mode: none
    volumes: ["program:/opt/dmutex"]

  # This service founds the cluster at the first start, and records that beside the secret. Later it only
  # waits for the cluster, so members that have lost their volumes never start over with an empty one.
  init:
    image: busybox:1.37
    command:
      - sh
      - -ec
      - |
        if [ -e /etc/dmutex/founded ]; then
          # With a date in the past, init waits for the cluster but never founds one.
          exec /opt/dmutex/dmutex init --before 2000-01-01
        fi
        /opt/dmutex/dmutex init
        touch /etc/dmutex/founded
    user: "65532:65532"
    network_mode: none
    volumes: ["program:/opt/dmutex:ro", "keys:/etc/dmutex", "m1-socket:/run/dmutex:ro"]
    depends_on:
      install: {condition: service_completed_successfully}
      m1: {condition: service_started}
      m2: {condition: service_started}
      m3: {condition: service_started}

volumes:
  keys:
  program:
  m1-state:
  m2-state:
  m3-state:
  m1-socket: *socket
  m2-socket: *socket
  m3-socket: *socket
