"""In the guest: the daemon that the kernel's mount option `witness` needs, on Samba's RPC client.

It registers each mount with another node. When that node reports a move or a failure, the daemon
gives the kernel the address of an available node, as Windows chooses one. Each move prints a line.
The constants are those of linux/netlink.h, linux/genetlink.h and linux/cifs/cifs_netlink.h.
"""
import multiprocessing, socket, struct, sys, time

from samba import NTSTATUSError, WERRORError, credentials, param
from samba.dcerpc import witness

NETLINK_GENERIC, SOL_NETLINK, ADD_MEMBERSHIP, REQUEST = 16, 270, 1, 1
CONTROL, GET_FAMILY, FAMILY_ID, FAMILY_NAME, GROUPS, GROUP_ID = 16, 3, 1, 2, 7, 2
REGISTER, UNREGISTER, NOTIFY = 1, 2, 3
ID, NET_NAME, SHARE_NAME, ADDRESS, USER, PASSWORD, KIND = 1, 2, 3, 4, 9, 10, 12
CLIENT_MOVE = 2
ERROR_TIMEOUT = 0x5B4
KEEP_ALIVE_S = 20
nodes = sys.argv[1:]


def send(link, family, command, attributes):
    body = struct.pack("BBH", command, 1, 0)
    for kind, value in attributes.items():
        body += struct.pack("HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)
    link.send(struct.pack("IHHII", 16 + len(body), family, REQUEST, 0, 0) + body)


def parse(data):
    attributes = {}
    while data:
        length, kind = struct.unpack_from("HH", data)
        attributes[kind & 0x3FFF], data = data[4:length], data[length + -length % 4 :]
    return attributes


def receive(link):
    message = link.recv(8192)
    return message[16], parse(message[20:])


def text(value):
    return value.rstrip(b"\0").decode()


def available(service, current):
    interfaces = service.GetInterfaceList().interfaces
    usable = (it.ipv4 for it in interfaces if it.state == witness.WITNESS_STATE_AVAILABLE)
    return [address for address in usable if address in nodes and address != current]


def wait_for_move(node, mount, current):
    """Registers with a node, and returns the address to move to."""
    settings, user = param.LoadParm(), credentials.Credentials()
    user.guess(settings)
    user.set_username(text(mount[USER]))
    user.set_password(text(mount[PASSWORD]))
    user.set_kerberos_state(credentials.DONT_USE_KERBEROS)
    service = witness.witness(f"ncacn_ip_tcp:{node}[sign]", settings, user)
    service.request_timeout = KEEP_ALIVE_S + 10
    name, share = text(mount[NET_NAME]), text(mount[SHARE_NAME])
    handle = service.RegisterEx(witness.WITNESS_V2, name, share, current, share, 0, KEEP_ALIVE_S)
    while True:
        try:
            service.AsyncNotify(handle)
        except WERRORError as error:
            if error.args[0] != ERROR_TIMEOUT:
                raise
        else:
            # Only a failure or a drain of the current node is ever reported here.
            return min(available(service, current))


def watch(family, mount):
    current = socket.inet_ntoa(mount[ADDRESS][4:8])
    while True:
        # Moves prefer the first nodes, so the last one is the least likely to have just failed.
        for node in (node for node in reversed(nodes) if node != current):
            try:
                target = wait_for_move(node, mount, current)
            except (NTSTATUSError, WERRORError, ValueError) as error:
                print(f"{node}: {error}", flush=True)
                time.sleep(0.5)
                continue
            print(f"moves {text(mount[SHARE_NAME])} from {current} to {target}", flush=True)
            address = struct.pack("HH4s120x", socket.AF_INET, 0, socket.inet_aton(target))
            link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_GENERIC)
            kind = struct.pack("I", CLIENT_MOVE)
            return send(link, family, NOTIFY, {ID: mount[ID], KIND: kind, ADDRESS: address})


def main():
    link = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_GENERIC)
    send(link, CONTROL, GET_FAMILY, {FAMILY_NAME: b"cifs\0"})
    _, found = receive(link)
    (family,) = struct.unpack("H", found[FAMILY_ID])
    (group,) = parse(found[GROUPS]).values()
    link.setsockopt(SOL_NETLINK, ADD_MEMBERSHIP, parse(group)[GROUP_ID])
    print("ready", flush=True)
    watchers = {}
    while True:
        command, mount = receive(link)
        # The kernel repeats its registrations with each echo.
        if command == REGISTER and mount[ID] not in watchers:
            watchers[mount[ID]] = multiprocessing.Process(target=watch, args=(family, mount))
            watchers[mount[ID]].start()
        elif command == UNREGISTER and mount[ID] in watchers:
            watchers.pop(mount[ID]).terminate()


main()
