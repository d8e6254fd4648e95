#!/usr/bin/env python3
"""Generates src/machine/layouts.ts from the X Keyboard Configuration Database.

Run it after adding a layout, and then build.sh. It needs Debian's packages libxkbcommon0 and xkb-data.
"""
import ctypes
import json
from pathlib import Path

# Linux has further characters on AltGr, which other guests lack. These lists name the keys that have one engraved.
SWISS = "AE02 AE03 AE06 AE07 AE08 AE11 AE12 AD03 AD11 AD12 AC11 BKSL LSGT"
FRENCH = "AE02 AE03 AE04 AE05 AE06 AE07 AE08 AE09 AE10 AE11 AE12 AD03 AD12"
SPANISH = "TLDE AE01 AE02 AE03 AE04 AE06 AD03 AD11 AD12 AC11 BKSL"
GERMAN = "AE02 AE03 AE07 AE08 AE09 AE10 AE11 AD01 AD03 AD12 AB07 LSGT"

GRAVE, ACUTE, CIRCUMFLEX, TILDE, DIAERESIS = "\u0300\u0301\u0302\u0303\u0308"
DEAD_KEYSYMS = {0xFE50: GRAVE, 0xFE51: ACUTE, 0xFE52: CIRCUMFLEX, 0xFE53: TILDE, 0xFE57: DIAERESIS}
SHIFT, ALT_GR = 1, 2

# Each row has the title, the layout, its variant, the keys with AltGr, and the differences from Linux.
LAYOUTS = [
    ("English (US)", "us", "", "", {}),
    ("English (UK)", "gb", "", "AE04", {}),
    ("French (Linux)", "fr", "", FRENCH, {}),
    ("French (Windows)", "fr", "", FRENCH, {("TLDE", SHIFT): "", ("AE02", ALT_GR): TILDE, ("AE07", ALT_GR): GRAVE}),
    ("German", "de", "", GERMAN, {}),
    ("Spanish (Linux)", "es", "", SPANISH, {}),
    ("Spanish (Windows)", "es", "", SPANISH, {("AE04", ALT_GR): TILDE}),
    ("Swiss French", "ch", "fr", SWISS, {}),
    ("Swiss German", "ch", "", SWISS, {}),
]

# The browser's names of the keys, by xkb's names.
ROWS = {
    "AE": [f"Digit{digit}" for digit in "1234567890"] + ["Minus", "Equal"],
    "AD": [f"Key{letter}" for letter in "QWERTYUIOP"] + ["BracketLeft", "BracketRight"],
    "AC": [f"Key{letter}" for letter in "ASDFGHJKL"] + ["Semicolon", "Quote"],
    "AB": [f"Key{letter}" for letter in "ZXCVBNM"] + ["Comma", "Period", "Slash"],
}
CODES = {f"{row}{at:02}": code for row, codes in ROWS.items() for at, code in enumerate(codes, 1)}
CODES |= {"TLDE": "Backquote", "BKSL": "Backslash", "SPCE": "Space", "LSGT": "IntlBackslash"}

xkb = ctypes.CDLL("libxkbcommon.so.0")
xkb.xkb_context_new.restype = xkb.xkb_keymap_new_from_names.restype = ctypes.c_void_p


def character(keymap, key, level):
    """Returns what a key types at a level. A dead key gives its combining accent."""
    keysyms = ctypes.POINTER(ctypes.c_uint32)()
    code = xkb.xkb_keymap_key_by_name(keymap, key.encode())
    if not xkb.xkb_keymap_key_get_syms_by_level(keymap, code, 0, level, ctypes.byref(keysyms)):
        return ""
    return DEAD_KEYSYMS.get(keysyms[0]) or chr(xkb.xkb_keysym_to_utf32(keysyms[0])).strip("\0")


def table(layout, variant, with_alt_gr, differences):
    names = (ctypes.c_char_p * 5)(b"evdev", b"pc105", layout.encode(), variant.encode(), b"")
    keymap = ctypes.c_void_p(xkb.xkb_keymap_new_from_names(ctypes.c_void_p(xkb.xkb_context_new(0)), names, 0))
    if not keymap:
        raise SystemExit(f"xkb has no layout {layout}({variant})")

    keys = {}
    for key, code in CODES.items():
        levels = range(3 if key in with_alt_gr.split() else 2)
        if (layout, key) != ("us", "LSGT"):
            keys[code] = [differences.get((key, level), character(keymap, key, level)) for level in levels]
    return json.dumps(keys, separators=(",", ":"))


rows = "".join(f'  "{title}": {table(*rest)},\n' for title, *rest in LAYOUTS)
(Path(__file__).parent / "src/machine/layouts.ts").write_text(f"""// Made by layouts.py of xkeyboard-config.

/** The characters of each key: plain, with Shift, and with AltGr. A dead key has its combining accent. */
export const LAYOUTS: Record<string, Record<string, string[]>> = {{
{rows}}};
""")
