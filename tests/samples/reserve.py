#!/usr/bin/env python3
"""Registers the key 0xa1 on a volume of the first host, and reserves it for clients with a key: reserve.py VOLUME

Debian's iSCSI tools cannot do this without the kernel's initiator, so this script calls libiscsi.
"""

import ctypes
import struct
import sys

KEY = 0xA1
RESERVE = 1
REGISTER_AND_IGNORE_EXISTING_KEY = 6
WRITE_EXCLUSIVE_REGISTRANTS_ONLY = 5
NORMAL_SESSION = 2

iscsi = ctypes.CDLL("libiscsi.so")
iscsi.iscsi_create_context.restype = ctypes.c_void_p
# The first field of a task is its status.
iscsi.iscsi_persistent_reserve_out_sync.restype = ctypes.POINTER(ctypes.c_int)

session = ctypes.c_void_p(iscsi.iscsi_create_context(b"iqn.2026-11.test:member"))
iscsi.iscsi_set_targetname(session, f"iqn.2026-11.io.holdfast:{sys.argv[1]}".encode())
iscsi.iscsi_set_session_type(session, NORMAL_SESSION)
assert iscsi.iscsi_full_connect_sync(session, b"127.0.0.1", 0) == 0, "the login failed"

for action, kind in (REGISTER_AND_IGNORE_EXISTING_KEY, 0), (RESERVE, WRITE_EXCLUSIVE_REGISTRANTS_ONLY):
    task = iscsi.iscsi_persistent_reserve_out_sync(session, 0, action, 0, kind, struct.pack("QQ8x", KEY, KEY))
    assert task[0] == 0, f"the action {action} failed"
iscsi.iscsi_logout_sync(session)
