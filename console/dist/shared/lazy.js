// Keeps modules out of the first view. They load as soon as that view is drawn, and do not wait for a click: the host may be dead by
// then, and the console must still show what it knows.
import { effect, signal } from "@preact/signals";
import { link } from "./store.js";
/** True if a module did not arrive. Browsers remember a failed import, so only a reload helps. */
export const isIncomplete = signal(false);
/** Returns a signal that holds the module once it has arrived. */
export function lazy(load) {
    const module = signal(undefined);
    const fail = (error) => {
        isIncomplete.value = true;
        reportError(error);
    };
    effect(() => {
        // The timer lets the first view render before the requests leave.
        if (["live", "enrolling"].includes(link.value) && !module.peek())
            setTimeout(() => load().then((loaded) => (module.value = loaded), fail));
    });
    return module;
}
