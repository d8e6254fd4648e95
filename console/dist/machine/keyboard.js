// Translates text into the keys that type it. A VM receives the positions of keys, and its guest's layout turns them into characters.
import { LAYOUTS } from "./layouts.js";
const MODIFIERS = [undefined, [0xffe1, "ShiftLeft"], [0xfe03, "AltRight"]];
const DEAD_KEYSYMS = { "\u0300": 0xfe50, "\u0301": 0xfe51, "\u0302": 0xfe52, "\u0303": 0xfe53, "\u0308": 0xfe57 };
/** The accents that a dead key and a space give in every guest. For the other accents, Linux and Windows differ. */
const BARE_ACCENTS = { "`": "\u0300 ", "^": "\u0302 ", "~": "\u0303 " };
const LAST_OF_LATIN_1 = 0xff;
function keysym(char) {
    const point = char.codePointAt(0);
    return DEAD_KEYSYMS[char] ?? (point <= LAST_OF_LATIN_1 ? point : 0x1000000 + point);
}
/** Returns the simplest stroke for each character and dead key of a layout. */
function strokesOf(layout) {
    const strokes = new Map([["\n", { key: [0xff0d, "Enter"] }], ["\t", { key: [0xff09, "Tab"] }]]);
    MODIFIERS.forEach((held, level) => {
        for (const [code, chars] of Object.entries(LAYOUTS[layout])) {
            const char = chars[level];
            if (char && !strokes.has(char))
                strokes.set(char, { key: [keysym(char), code], held });
        }
    });
    return strokes;
}
/** Returns the dead key and the letter of an accented character. Only those of Latin-1 are composed by every guest. */
const decomposed = (char) => [...(BARE_ACCENTS[char] ?? (char.codePointAt(0) <= LAST_OF_LATIN_1 ? [...char.normalize("NFD")].reverse() : char))];
/** Returns the strokes that type `text`. Throws if the layout lacks a character, because half a password is worse than none. */
export function strokesFor(text, layout) {
    const known = strokesOf(layout);
    const missing = new Set();
    const strokes = [...text.replaceAll("\r", "").normalize("NFC")].flatMap((char) => {
        const parts = known.has(char) ? [char] : decomposed(char);
        if (char in DEAD_KEYSYMS || !parts.every((part) => known.has(part)))
            missing.add(char);
        return parts.flatMap((part) => known.get(part) ?? []);
    });
    if (missing.size)
        throw new Error(`The layout ${layout} cannot type ${[...missing].slice(0, 10).map(described).join(", ")}. Nothing was typed. Change the text or the layout.`);
    return strokes;
}
/** Adds the code point, because the character may be invisible. */
const described = (char) => `“${char}” (U+${char.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")})`;
export const layouts = Object.keys(LAYOUTS);
const storageKeys = (vm) => [`keyboard of ${vm}`, "keyboard"];
/** Returns the layout that was last chosen for this VM in this browser, or else for any VM. */
export const rememberedLayout = (vm) => storageKeys(vm).map((key) => localStorage.getItem(key) ?? "").find((layout) => layouts.includes(layout)) ?? layouts[0];
export const rememberLayout = (vm, layout) => storageKeys(vm).forEach((key) => localStorage.setItem(key, layout));
