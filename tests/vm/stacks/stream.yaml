# Sends a recognizable text from n2 to n3 over UDP, which keeps sending when nothing comes back.
# Each side adds a line per datagram to a file on its node, which can be read while the engine is stopped.
x-program: &program
  image: python:3
  stop_signal: KILL

services:
  receiver:
    <<: *program
    volumes: ["/var/tmp/n3:/counters"]
    deploy: {placement: {constraints: [node.hostname==n3]}}
    command:
      - python3
      - -c
      - |
        import socket
        connection = socket.socket(type=socket.SOCK_DGRAM)
        connection.bind(("", 9000))
        with open("/counters/datagrams", "w", buffering=1) as counter:
            while True:
                print(connection.recv(100).decode(), file=counter)
  sender:
    <<: *program
    volumes: ["/var/tmp/n2:/counters"]
    deploy: {placement: {constraints: [node.hostname==n2]}}
    depends_on: [receiver]
    restart: on-failure
    command:
      - python3
      - -c
      - |
        import contextlib, socket, time
        receiver = socket.gethostbyname(b"receiver")
        connection = socket.socket(type=socket.SOCK_DGRAM)
        with open("/counters/datagrams", "w", buffering=1) as counter:
            while True:
                with contextlib.suppress(OSError):
                    connection.sendto(b"confidential-container-data", (receiver, 9000))
                print("sent", file=counter)
                time.sleep(0.2)
