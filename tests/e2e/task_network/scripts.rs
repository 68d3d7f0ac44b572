//! Python scripts that the tests run in the network namespace of a task.

/// A Python script that accepts one connection on port 9999 and sends the client its source address.
pub(super) const LISTEN: &str = "
import socket
server = socket.create_server(('0.0.0.0', 9999))
server.settimeout(20)
connection, peer = server.accept()
connection.sendall(peer[0].encode())
";
/// Like [`LISTEN`], for one datagram.
pub(super) const LISTEN_UDP: &str = "
import socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(('0.0.0.0', 9999))
server.settimeout(20)
peer = server.recvfrom(1)[1]
server.sendto(peer[0].encode(), peer)
";
/// A Python script that connects to port 9999 of the given address and prints what the server sends.
pub(super) const CONNECT: &str = "
import socket, sys, time
for _ in range(100):
    try:
        connection = socket.create_connection((sys.argv[1], 9999), 2)
        break
    except ConnectionRefusedError:
        time.sleep(0.1)
print(connection.recv(100).decode())
";

/// A Python script that pings an address with a payload of the given size. It waits two seconds for a reply.
pub(super) const ECHO: &str = "
import os, socket, struct, sys
address, size = sys.argv[1], int(sys.argv[2])
def packet(checksum):
    return struct.pack('!BBHHH', 8, 0, checksum, os.getpid() & 0xffff, 1) + bytes(size)
total = sum(struct.unpack('!%dH' % (len(packet(0)) // 2), packet(0)))
total = (total >> 16) + (total & 0xffff)
echo = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
echo.settimeout(2)
echo.sendto(packet(~total & 0xffff), (address, 0))
while True:
    reply, peer = echo.recvfrom(65535)
    if peer[0] == address and reply[20] == 0:
        break
";
