// A window filled by a VM's screen or serial console. Reconnects after an interruption, always to the same VM.
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Identified, Refused, callApi, objectPath, sentPath } from "../shared/api.js";
import { Login } from "../shared/login.js";
import { param, setParam } from "../shared/place.js";
import type { Vm } from "../shared/types.js";
import { layouts, rememberLayout, rememberedLayout } from "./keyboard.js";
import type { View } from "./view.js";

const RECONNECT_MS = 2000;

export function open(root: HTMLElement, name: string, which: string) {
  render(<Window name={name} which={which} askForLogin={(hasEnded) => render(<Login hasEnded={hasEnded} />, root)} />, root);
}

function Window({ name, which, askForLogin }: { name: string; which: string; askForLogin: (hasEnded: boolean) => void }) {
  const place = useRef<HTMLDivElement>(null);
  const view = useRef<View>(undefined);
  const [state, setState] = useState("connecting…");
  const [isTyping, setTyping] = useState(false);
  const [wrong, setWrong] = useState("");
  // The URL keeps the ID, so that a reload finds the same VM too.
  const vm = useRef<Identified>({ name, id: param("id") || undefined });
  const shown = vm.current.name;
  useEffect(() => void (document.title = `${shown} – ${which === "screen" ? "screen" : "serial console"}`), [shown]);

  useEffect(() => {
    let [isWanted, wasOpen, timer] = [true, false, 0];
    /** Learns the VM's ID and its present name. Returns the VM, or the reason why that failed. */
    const look = async () => {
      try {
        const found = await callApi<Vm>("GET", objectPath("vms", vm.current));
        vm.current = found;
        if (!param("id")) setParam("id", String(found.id));
        return found;
      } catch (error) {
        const { status, message } = error as Refused;
        if (status === 401) askForLogin(wasOpen);
        return status === 404 && param("id") ? `${vm.current.name} is deleted` : message;
      }
    };
    const retry = (found: Vm | string) => {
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
      if (!isWanted || !place.current) return;
      if (typeof found === "string") return retry(found);
      place.current.replaceChildren();
      const url = `${location.origin.replace("http", "ws")}/v1${sentPath(objectPath("vms", vm.current))}/${which}`;
      view.current = open(place.current, url, async (isOpen) => {
        if (!isWanted) return;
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

  const type = (event: SubmitEvent) => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    try {
      view.current?.type(String(form.get("text")), String(form.get("layout")));
    } catch (error) {
      return setWrong((error as Error).message);
    }
    setTyping(false);
    view.current?.focus();
  };
  const other = which === "screen" ? "console" : "screen";
  return (
    <div class="machine">
      <header>
        <b>{shown}</b>
        <a href={`/vms/${shown}/${other}?id=${param("id")}`} target="_self">{other === "screen" ? "Screen" : "Serial console"}</a>
        <span class="dim" role="status">{state}</span>
        <span class="tools">
          {which === "screen" && <button onClick={() => view.current?.ctrlAltDel?.()}>Ctrl-Alt-Del</button>}
          <button aria-expanded={isTyping} onClick={() => (setTyping(!isTyping), setWrong(""))}>Type text…</button>
          <button onClick={() => void (document.fullscreenElement ? document.exitFullscreen() : document.documentElement.requestFullscreen())}>Full screen</button>
        </span>
      </header>
      {isTyping && (
        <form onSubmit={type}>
          <textarea name="text" rows={3} aria-label="Text to type" placeholder="Paste the text to type into the VM" autofocus />
          {which === "screen" && (
            <label>
              Keyboard layout of the guest
              <select name="layout" onChange={(event) => rememberLayout(param("id"), event.currentTarget.value)}>
                {layouts.map((layout) => <option key={layout} selected={layout === rememberedLayout(param("id"))}>{layout}</option>)}
              </select>
            </label>
          )}
          <button class="main">Type it</button>
          {wrong && <p role="alert">{wrong}</p>}
        </form>
      )}
      <div class="view" ref={place} />
    </div>
  );
}
