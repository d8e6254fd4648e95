// A VM's screen, keyboard and mouse.
import RFB from "@novnc/novnc";
const SHIFT = 0xffe1;
const RETURN = 0xff0d;
const TAB = 0xff09;
/** The US keyboard layout, which is the default of most guests. */
const KEYS = [
    ..."abcdefghijklmnopqrstuvwxyz".split("").map((one) => [`Key${one.toUpperCase()}`, one, one.toUpperCase()]),
    ...")!@#$%^&*(".split("").map((shifted, digit) => [`Digit${digit}`, String(digit), shifted]),
    ["Minus", "-", "_"], ["Equal", "=", "+"], ["BracketLeft", "[", "{"], ["BracketRight", "]", "}"], ["Backslash", "\\", "|"],
    ["Semicolon", ";", ":"], ["Quote", "'", '"'], ["Backquote", "`", "~"], ["Comma", ",", "<"], ["Period", ".", ">"], ["Slash", "/", "?"], ["Space", " ", " "],
];
function press(screen, char) {
    const point = char.codePointAt(0);
    if (char === "\n")
        return screen.sendKey(RETURN, "Enter");
    if (char === "\t")
        return screen.sendKey(TAB, "Tab");
    const key = KEYS.find(([, plain, shifted]) => char === plain || char === shifted);
    // The layout has no key for this character. Send only its keysym, which the guest may understand.
    if (!key)
        return screen.sendKey(point < 256 ? point : 0x1000000 + point, null);
    const isShifted = char !== key[1];
    if (isShifted)
        screen.sendKey(SHIFT, "ShiftLeft", true);
    screen.sendKey(point, key[0]);
    if (isShifted)
        screen.sendKey(SHIFT, "ShiftLeft", false);
}
/** Delay between key presses. A guest's keyboard drops faster input. */
const KEY_MS = 15;
async function type(screen, text) {
    for (const char of text.replaceAll("\r", "")) {
        press(screen, char);
        await new Promise((done) => setTimeout(done, KEY_MS));
    }
}
export const open = (place, url, told) => {
    const screen = new RFB(place, url, { shared: true });
    screen.scaleViewport = true;
    screen.background = "transparent";
    screen.addEventListener("connect", () => told(true));
    screen.addEventListener("disconnect", () => told(false));
    return {
        type: (text) => void type(screen, text),
        ctrlAltDel: () => screen.sendCtrlAltDel(),
        focus: () => screen.focus(),
        close: () => screen.disconnect(),
    };
};
