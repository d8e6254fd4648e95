import { DANGERS } from "./rules.js";
/** Returns the risk of a request, given the `losses` of its dry run. `name` replaces the name in its path as the text to type. */
export function riskOf([method, url, body], losses = [], name) {
    const [path, query] = url.split("?");
    const parts = `${method} ${path}`.split("/");
    const fits = (route) => route.length === parts.length && route.every((part, at) => part[0] === "{" || part === parts[at]);
    const [route = "", dangers = []] = Object.entries(DANGERS).find(([route]) => fits(route.split("/"))) ?? [];
    const names = new Map(route.split("/").flatMap((part, at) => (part[0] === "{" ? [[part, decodeURIComponent(parts[at].split("|").at(-1))]] : [])));
    const fields = { ...Object.fromEntries(new URLSearchParams(query)), ...body };
    const found = dangers.filter(({ when, field, value }) => (when === "losses" ? losses.length : when === "always" || String(fields[field]) === value));
    return {
        warnings: found.flatMap(({ when, warning }) => (when === "losses" ? losses : warning.replace(/{\w+}/g, (part) => names.get(part)))),
        typed: found.some(({ harm }) => harm === "irreversible") ? (name ?? [...names.values()].at(-1) ?? "yes") : undefined,
        mayLose: dangers.some(({ when }) => when === "losses"),
    };
}
