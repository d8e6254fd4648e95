import { COMMANDS } from "./command-table.js";
import { exactBytes, twoDigits } from "./format.js";
import { WINDOWS } from "./rules.js";
/** Returns a number in the largest unit that divides it. */
function inUnits(value, units) {
    const unit = Object.entries(units).find(([, size]) => value >= size && value % size === 0);
    return unit && `${value / unit[1]}${unit[0]}`;
}
/** The spellings of values. Undefined means that the command line cannot express the value. */
const FORMATS = {
    size: (bytes) => (bytes ? exactBytes(bytes) : "0"),
    time: (seconds) => inUnits(seconds, { d: 86400, h: 3600, m: 60, s: 1 }),
    rate: (bits) => inUnits(bits, { G: 1e9, M: 1e6, K: 1e3 }),
    clock: (seconds) => `${twoDigits(Math.floor(seconds / 3600))}:${twoDigits((seconds / 60) % 60)}`,
};
const spell = (value, format = "") => (FORMATS[format] ?? String)(value);
const quoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
const isEmpty = (value) => value == null || value === false || String(value) === "";
/** Matches a URL with a password or a query, which may hold a token. */
const SECRET_URL = /:\/\/([^/]*:[^/]*@|.*\?)/;
/** Returns the values of nested objects under names such as `schedule.keep`. */
const flatten = (fields, start = "") => Object.entries(fields).flatMap(([name, value]) => value?.constructor === Object ? flatten(value, `${start}${name}.`) : value === undefined ? [] : [[start + name, value]]);
/** Describes the devices of a new VM as the command line does, which has one switch for the bus and the adapter. */
function withPlainDevices(vm) {
    const { disks = [], disk_bus, interfaces, ...rest } = vm;
    const [usualBus, usualModel] = vm.windows ? [WINDOWS.bus, WINDOWS.model] : ["virtio", "virtio"];
    const models = new Set((interfaces ?? [{}]).map(({ model }) => model ?? usualModel));
    const devices = [disks[0]?.bus ?? disk_bus ?? usualBus, ...models].join();
    const compatible = { "virtio,virtio": false, "sata,e1000e": true }[devices];
    if (compatible === undefined || disks.length > 1)
        return vm;
    return {
        ...rest, disk_size: disks[0]?.size ?? vm.disk_size, compatible: compatible === !!vm.windows ? undefined : compatible,
        networks: interfaces?.flatMap(({ network }) => network || []) ?? vm.networks,
    };
}
/** Returns the words of an option, or undefined if it cannot express the value. */
function optionWords(flag, value, format) {
    if (format !== "exact" && isEmpty(value))
        return [];
    if (format !== "exact" && value === true)
        return [flag];
    const texts = format === "each" ? value : [spell(value, format)];
    if (texts.includes(undefined))
        return undefined;
    return texts.map((text) => `${flag}${text.startsWith("-") ? "=" : " "}${quoted(text)}`);
}
/** Fills in a pattern. Returns undefined unless it expresses every field. */
function fill(pattern, fields) {
    const unused = new Set(Object.keys(fields).filter((name) => !name.startsWith("$")));
    const files = [];
    const take = (name) => {
        const parent = name.split(".")[0];
        unused.delete(fields[parent] === null ? parent : name);
        return fields[name];
    };
    const option = (token) => {
        const [, flag = "", opposite, named, format, fallback] = /^([\w-]+)(?:\/([\w-]+))?(?:=([\w.-]+))?(?::(\w+))?(?:\?(\w+))?$/.exec(token);
        const name = named ?? flag.slice(2).replaceAll("-", "_");
        const value = take(name);
        if (value === undefined)
            return fallback ? [flag, fallback] : [];
        if (opposite && (isEmpty(value) || value === 0))
            return [opposite];
        if (format !== "file" || isEmpty(value))
            return optionWords(flag, value, format);
        const field = name.split(".").at(-1);
        const file = `${field.replaceAll("_", "-")}.txt`;
        files.push({ file, field });
        return [flag, file];
    };
    const argument = (token) => {
        const [, only] = /^<(\w+)>$/.exec(token) ?? [];
        if (only && Array.isArray(fields[only]))
            return take(only).map(quoted);
        let isMissing = false;
        const text = token.replace(/(\$\d)|[<[]([\w.]+)(?::(\w+))?[>\]]/g, (_, inPath, name, format) => {
            const value = take(inPath ?? name);
            isMissing ||= isEmpty(value);
            return spell(value, format) ?? "";
        });
        if (isMissing)
            return token.startsWith("[") ? [] : undefined;
        return text.startsWith("-") ? undefined : [quoted(text)];
    };
    const words = pattern.trim().split(/\s+/).map((token) => {
        if (token.startsWith("--"))
            return option(token);
        if (/[$<[]/.test(token))
            return argument(token);
        const [name = "", wanted] = token.split("=");
        if (wanted === undefined)
            return [token.replace("!", "")];
        return [String(take(name)), "*"].includes(wanted) ? [] : undefined;
    });
    if (unused.size || words.includes(undefined))
        return undefined;
    const line = ["holdfast", ...words.flat()].join(" ");
    const changesNothing = pattern.includes(" set ") && !line.includes(" --");
    const hasSecret = words.flat().some((word) => SECRET_URL.test(word));
    return changesNothing || hasSecret ? undefined : { line, files, pattern };
}
/** Returns the command for a request, or undefined if `holdfast` has no single command for it. */
export function commandOf([method, url, body = {}]) {
    const [path, query] = url.split("?");
    const parts = `${method} ${path}`.split("/");
    const fits = (route) => route.length === parts.length && route.every((part, at) => part === "*" || part === parts[at]);
    const [route, patterns] = Object.entries(COMMANDS).find(([route]) => fits(route.split("/"))) ?? [];
    if (!route)
        return undefined;
    // A person reads the command, so it has the object's name instead of its ID.
    const names = parts.filter((_, at) => route.split("/")[at] === "*").map((part) => decodeURIComponent(part.split("|").at(-1)));
    const fields = Object.fromEntries([
        ...names.map((name, at) => [`$${at + 1}`, name]),
        ...[...new URLSearchParams(query)].map(([name, value]) => [name, { true: true, false: false }[value] ?? value]),
        ...flatten(route === "POST /vms" ? withPlainDevices(body) : body),
    ]);
    return [patterns].flat().map((pattern) => fill(pattern, fields)).find(Boolean);
}
