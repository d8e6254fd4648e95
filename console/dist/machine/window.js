import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// A window filled by a VM's screen or serial console. Reconnects after an interruption, always to the same VM.
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Refused, callApi, objectPath, sentPath } from "../shared/api.js";
import { Login } from "../shared/login.js";
import { param, setParam } from "../shared/place.js";
import { layouts, rememberLayout, rememberedLayout } from "./keyboard.js";
const RECONNECT_MS = 2000;
export function open(root, name, which) {
    render(_jsx(Window, { name: name, which: which, askForLogin: (hasEnded) => render(_jsx(Login, { hasEnded: hasEnded }), root) }), root);
}
function Window({ name, which, askForLogin }) {
    const place = useRef(null);
    const view = useRef(undefined);
    const [state, setState] = useState("connecting…");
    const [isTyping, setTyping] = useState(false);
    const [wrong, setWrong] = useState("");
    // The URL keeps the ID, so that a reload finds the same VM too.
    const vm = useRef({ name, id: param("id") || undefined });
    const shown = vm.current.name;
    useEffect(() => void (document.title = `${shown} – ${which === "screen" ? "screen" : "serial console"}`), [shown]);
    useEffect(() => {
        let [isWanted, wasOpen, timer] = [true, false, 0];
        /** Learns the VM's ID and its present name. Returns the VM, or the reason why that failed. */
        const look = async () => {
            try {
                const found = await callApi("GET", objectPath("vms", vm.current));
                vm.current = found;
                if (!param("id"))
                    setParam("id", String(found.id));
                return found;
            }
            catch (error) {
                const { status, message } = error;
                if (status === 401)
                    askForLogin(wasOpen);
                return status === 404 && param("id") ? `${vm.current.name} is deleted` : message;
            }
        };
        const retry = (found) => {
            const why = typeof found === "string" ? found : found.state === "running" ? "interrupted" : `${found.name} is ${found.state.replaceAll("-", " ")}`;
            setState(`${why}; trying again`);
            timer = setTimeout(() => {
                view.current?.close();
                view.current = undefined;
                void connect();
            }, RECONNECT_MS);
        };
        const connect = async () => {
            const { open } = which === "screen" ? await import("./screen.js") : await import("./serial.js");
            const found = wasOpen ? undefined : await look();
            if (!isWanted || !place.current)
                return;
            if (typeof found === "string")
                return retry(found);
            place.current.replaceChildren();
            const url = `${location.origin.replace("http", "ws")}/v1${sentPath(objectPath("vms", vm.current))}/${which}`;
            view.current = open(place.current, url, async (isOpen) => {
                if (!isWanted)
                    return;
                if (isOpen) {
                    wasOpen = true;
                    view.current?.focus();
                    return setState("");
                }
                retry(await look());
            });
        };
        void connect();
        return () => {
            isWanted = false;
            clearTimeout(timer);
            view.current?.close();
        };
    }, [name, which]);
    const type = (event) => {
        event.preventDefault();
        const form = new FormData(event.currentTarget);
        try {
            view.current?.type(String(form.get("text")), String(form.get("layout")));
        }
        catch (error) {
            return setWrong(error.message);
        }
        setTyping(false);
        view.current?.focus();
    };
    const other = which === "screen" ? "console" : "screen";
    return (_jsxs("div", { class: "machine", children: [_jsxs("header", { children: [_jsx("b", { children: shown }), _jsx("a", { href: `/vms/${shown}/${other}?id=${param("id")}`, target: "_self", children: other === "screen" ? "Screen" : "Serial console" }), _jsx("span", { class: "dim", role: "status", children: state }), _jsxs("span", { class: "tools", children: [which === "screen" && _jsx("button", { onClick: () => view.current?.ctrlAltDel?.(), children: "Ctrl-Alt-Del" }), _jsx("button", { "aria-expanded": isTyping, onClick: () => (setTyping(!isTyping), setWrong("")), children: "Type text\u2026" }), _jsx("button", { onClick: () => void (document.fullscreenElement ? document.exitFullscreen() : document.documentElement.requestFullscreen()), children: "Full screen" })] })] }), isTyping && (_jsxs("form", { onSubmit: type, children: [_jsx("textarea", { name: "text", rows: 3, "aria-label": "Text to type", placeholder: "Paste the text to type into the VM", autofocus: true }), which === "screen" && (_jsxs("label", { children: ["Keyboard layout of the guest", _jsx("select", { name: "layout", onChange: (event) => rememberLayout(param("id"), event.currentTarget.value), children: layouts.map((layout) => _jsx("option", { selected: layout === rememberedLayout(param("id")), children: layout }, layout)) })] })), _jsx("button", { class: "main", children: "Type it" }), wrong && _jsx("p", { role: "alert", children: wrong })] })), _jsx("div", { class: "view", ref: place })] }));
}
