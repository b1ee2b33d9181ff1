# Three members, with clients on the ports 2181 to 2183 (CORRAL_PORT_1 to CORRAL_PORT_3 change them).
# These ports need no login, so only this host reaches them. CORRAL_ADDRESS=0.0.0.0 opens them.
# The members' consoles are at 127.0.0.1:8080 to 8082 (CORRAL_CONSOLE_PORT_1 to CORRAL_CONSOLE_PORT_3).
# With 0, Docker chooses a free port, and `docker compose ps` shows it.
# `docker compose up` builds the image if there is none. `make up` builds it from the binary of this
# checkout and pulls nothing. The environment variables are those of ZooKeeper's official image.
x-member: &member
  image: corral:latest
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 10s
  healthcheck:
    test: ["CMD", "/corral", "health"]
    interval: 2s
    timeout: 2s
    retries: 5
    start_period: 10s

x-environment: &environment
  # Without client addresses: clients read these lines at /zookeeper/config, and Curator would
  # connect to names that only the containers can resolve.
  ZOO_SERVERS: server.1=corral1:2888:3888 server.2=corral2:2888:3888 server.3=corral3:2888:3888
  ZOO_TICK_TIME: "2000"
  ZOO_INIT_LIMIT: "10"
  ZOO_SYNC_LIMIT: "5"
  ZOO_4LW_COMMANDS_WHITELIST: srvr,ruok,stat,mntr,conf,isro,envi

# A published port is not localhost to the member. `corral.adminHosts` makes it check the host name
# of every request, so that no web page reaches it through a browser. Commands ask a member for the port
# of its AdminServer, so it must know the published one. `quorumListenOnAllIPs` lets a member return
# from `docker network disconnect` at another address.
services:
  corral1:
    <<: *member
    # Only one service builds, because parallel builds of one tag can fail.
    build:
      context: .
      dockerfile: deploy/docker/Dockerfile
      args: [CARGO_BUILD_JOBS]
    hostname: corral1
    ports:
      - "${CORRAL_ADDRESS:-127.0.0.1}:${CORRAL_PORT_1:-2181}:2181"
      - "127.0.0.1:${CORRAL_CONSOLE_PORT_1:-8080}:8080"
    volumes: ["data1:/data", "log1:/datalog"]
    environment:
      <<: *environment
      ZOO_MY_ID: "1"
      ZOO_CFG_EXTRA: >-
        admin.serverAddress=0.0.0.0 corral.adminHosts=localhost admin.serverPort=8080
        quorumListenOnAllIPs=true corral.adminPublishedPort=${CORRAL_CONSOLE_PORT_1:-8080}

  corral2:
    <<: *member
    hostname: corral2
    ports:
      - "${CORRAL_ADDRESS:-127.0.0.1}:${CORRAL_PORT_2:-2182}:2181"
      - "127.0.0.1:${CORRAL_CONSOLE_PORT_2:-8081}:8081"
    volumes: ["data2:/data", "log2:/datalog"]
    environment:
      <<: *environment
      ZOO_MY_ID: "2"
      ZOO_CFG_EXTRA: >-
        admin.serverAddress=0.0.0.0 corral.adminHosts=localhost admin.serverPort=8081
        quorumListenOnAllIPs=true corral.adminPublishedPort=${CORRAL_CONSOLE_PORT_2:-8081}

  corral3:
    <<: *member
    hostname: corral3
    ports:
      - "${CORRAL_ADDRESS:-127.0.0.1}:${CORRAL_PORT_3:-2183}:2181"
      - "127.0.0.1:${CORRAL_CONSOLE_PORT_3:-8082}:8082"
    volumes: ["data3:/data", "log3:/datalog"]
    environment:
      <<: *environment
      ZOO_MY_ID: "3"
      ZOO_CFG_EXTRA: >-
        admin.serverAddress=0.0.0.0 corral.adminHosts=localhost admin.serverPort=8082
        quorumListenOnAllIPs=true corral.adminPublishedPort=${CORRAL_CONSOLE_PORT_3:-8082}

volumes:
  data1:
  data2:
  data3:
  log1:
  log2:
  log3:
