// A VM's serial console, shown in a terminal.
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
/**
 * Lets the terminal add styles despite the Content Security Policy. Style elements get the page's nonce, and style attributes are set
 * through the CSS object model.
 */
function allowStyles() {
    const { nonce } = document.querySelector("script[nonce]");
    const create = document.createElement.bind(document);
    document.createElement = ((name, options) => {
        const element = create(name, options);
        if (name === "style")
            element.nonce = nonce;
        return element;
    });
    const set = Element.prototype.setAttribute;
    Element.prototype.setAttribute = function (name, value) {
        if (name === "style")
            this.style.cssText = value;
        else
            set.call(this, name, value);
    };
    const sheet = create("link");
    sheet.rel = "stylesheet";
    sheet.href = new URL("../../vendor/xterm/xterm.css", import.meta.url).href;
    document.head.append(sheet);
}
allowStyles();
export const open = (place, url, told) => {
    const terminal = new Terminal({ cursorBlink: true, fontFamily: "ui-monospace, monospace", fontSize: 14, scrollback: 5000, theme: { background: "#0d1014" } });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(place);
    const resized = new ResizeObserver(() => fit.fit());
    resized.observe(place);
    const socket = new WebSocket(url);
    socket.binaryType = "arraybuffer";
    socket.onopen = () => told(true);
    socket.onclose = () => told(false);
    socket.onmessage = ({ data }) => terminal.write(new Uint8Array(data));
    const send = (text) => socket.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text));
    terminal.onData(send);
    return {
        type: (text) => terminal.paste(text),
        focus: () => terminal.focus(),
        close: () => {
            resized.disconnect();
            socket.close();
            terminal.dispose();
        },
    };
};
