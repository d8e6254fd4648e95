// A VM's screen, keyboard and mouse.
import RFB from "@novnc/novnc";
import { strokesFor } from "./keyboard.js";
/** Delay between key presses. A guest's keyboard drops faster input. */
const KEY_MS = 15;
async function type(screen, strokes) {
    for (const { key, held } of strokes) {
        if (held)
            screen.sendKey(...held, true);
        screen.sendKey(...key);
        if (held)
            screen.sendKey(...held, false);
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
        type: (text, layout) => void type(screen, strokesFor(text, layout)),
        ctrlAltDel: () => screen.sendCtrlAltDel(),
        focus: () => screen.focus(),
        close: () => screen.disconnect(),
    };
};
