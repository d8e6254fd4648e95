// Translates a request into the `holdfast` command that does the same. A wrong command is worse than none, so a request with
// a field that command-table.ts does not name has no command. No secret can appear by oversight for the same reason.
import type { ApiRequest } from "./api.js";
import { COMMANDS } from "./command-table.js";
import { exactBytes, twoDigits } from "./format.js";
import { WINDOWS } from "./rules.js";
import type { CreateVm } from "./types.js";

export interface Command {
  line: string;
  /** The files that the command reads, each with the name of the field whose value belongs into it. */
  files: { file: string; field: string }[];
  /** The entry of `COMMANDS` that has matched. */
  pattern: string;
}

type Fields = Record<string, unknown>;

/** Returns a number in the largest unit that divides it. */
function inUnits(value: number, units: Record<string, number>) {
  const unit = Object.entries(units).find(([, size]) => value >= size && value % size === 0);
  return unit && `${value / unit[1]}${unit[0]}`;
}

/** The spellings of values. Undefined means that the command line cannot express the value. */
const FORMATS: Record<string, (value: never) => string | undefined> = {
  size: (bytes: number) => (bytes ? exactBytes(bytes) : "0"),
  time: (seconds: number) => inUnits(seconds, { d: 86400, h: 3600, m: 60, s: 1 }),
  rate: (bits: number) => inUnits(bits, { G: 1e9, M: 1e6, K: 1e3 }),
  clock: (seconds: number) => `${twoDigits(Math.floor(seconds / 3600))}:${twoDigits((seconds / 60) % 60)}`,
};
const spell = (value: unknown, format = "") => (FORMATS[format] ?? String)(value as never);

const quoted = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
const isEmpty = (value: unknown) => value == null || value === false || String(value) === "";

/** Matches a URL with a password or a query, which may hold a token. */
const SECRET_URL = /:\/\/([^/]*:[^/]*@|.*\?)/;

/** Returns the values of nested objects under names such as `schedule.keep`. */
const flatten = (fields: object, start = ""): [string, unknown][] =>
  Object.entries(fields).flatMap(([name, value]): [string, unknown][] =>
    value?.constructor === Object ? flatten(value, `${start}${name}.`) : value === undefined ? [] : [[start + name, value]]);

/** Describes the devices of a new VM as the command line does, which has one switch for the bus and the adapter. */
function withPlainDevices(vm: CreateVm): object {
  const { disks = [], disk_bus, interfaces, ...rest } = vm;
  const [usualBus, usualModel] = vm.windows ? [WINDOWS.bus, WINDOWS.model] : ["virtio", "virtio"];
  const models = new Set((interfaces ?? [{}]).map(({ model }) => model ?? usualModel));
  const devices = [disks[0]?.bus ?? disk_bus ?? usualBus, ...models].join();
  const compatible = { "virtio,virtio": false, "sata,e1000e": true }[devices];
  if (compatible === undefined || disks.length > 1) return vm;

  return {
    ...rest, disk_size: disks[0]?.size ?? vm.disk_size, compatible: compatible === !!vm.windows ? undefined : compatible,
    networks: interfaces?.flatMap(({ network }) => network || []) ?? vm.networks,
  };
}

/** Returns the words of an option, or undefined if it cannot express the value. */
function optionWords(flag: string, value: unknown, format?: string): string[] | undefined {
  if (format !== "exact" && isEmpty(value)) return [];
  if (format !== "exact" && value === true) return [flag];

  const texts = format === "each" ? (value as string[]) : [spell(value, format)];
  if (texts.includes(undefined as never)) return undefined;
  return (texts as string[]).map((text) => `${flag}${text.startsWith("-") ? "=" : " "}${quoted(text)}`);
}

/** Fills in a pattern. Returns undefined unless it expresses every field. */
function fill(pattern: string, fields: Fields): Command | undefined {
  const unused = new Set(Object.keys(fields).filter((name) => !name.startsWith("$")));
  const files: Command["files"] = [];
  const take = (name: string) => {
    const parent = name.split(".")[0]!;
    unused.delete(fields[parent] === null ? parent : name);
    return fields[name];
  };

  const option = (token: string) => {
    const [, flag = "", opposite, named, format, fallback] = /^([\w-]+)(?:\/([\w-]+))?(?:=([\w.-]+))?(?::(\w+))?(?:\?(\w+))?$/.exec(token)!;
    const name = named ?? flag.slice(2).replaceAll("-", "_");
    const value = take(name);
    if (value === undefined) return fallback ? [flag, fallback] : [];
    if (opposite && (isEmpty(value) || value === 0)) return [opposite];
    if (format !== "file" || isEmpty(value)) return optionWords(flag, value, format);

    const field = name.split(".").at(-1)!;
    const file = `${field.replaceAll("_", "-")}.txt`;
    files.push({ file, field });
    return [flag, file];
  };

  const argument = (token: string) => {
    const [, only] = /^<(\w+)>$/.exec(token) ?? [];
    if (only && Array.isArray(fields[only])) return (take(only) as string[]).map(quoted);

    let isMissing = false;
    const text = token.replace(/(\$\d)|[<[]([\w.]+)(?::(\w+))?[>\]]/g, (_, inPath, name, format) => {
      const value = take(inPath ?? name);
      isMissing ||= isEmpty(value);
      return spell(value, format) ?? "";
    });
    if (isMissing) return token.startsWith("[") ? [] : undefined;
    return text.startsWith("-") ? undefined : [quoted(text)];
  };

  const words = pattern.trim().split(/\s+/).map((token) => {
    if (token.startsWith("--")) return option(token);
    if (/[$<[]/.test(token)) return argument(token);
    const [name = "", wanted] = token.split("=");
    if (wanted === undefined) return [token.replace("!", "")];
    return [String(take(name)), "*"].includes(wanted) ? [] : undefined;
  });
  if (unused.size || words.includes(undefined)) return undefined;

  const line = ["holdfast", ...words.flat()].join(" ");
  const changesNothing = pattern.includes(" set ") && !line.includes(" --");
  const hasSecret = words.flat().some((word) => SECRET_URL.test(word!));
  return changesNothing || hasSecret ? undefined : { line, files, pattern };
}

/** Returns the command for a request, or undefined if `holdfast` has no single command for it. */
export function commandOf([method, url, body = {}]: ApiRequest): Command | undefined {
  const [path, query] = url.split("?");
  const parts = `${method} ${path}`.split("/");
  const fits = (route: string[]) => route.length === parts.length && route.every((part, at) => part === "*" || part === parts[at]);
  const [route, patterns] = Object.entries(COMMANDS).find(([route]) => fits(route.split("/"))) ?? [];
  if (!route) return undefined;

  // A person reads the command, so it has the object's name instead of its ID.
  const names = parts.filter((_, at) => route.split("/")[at] === "*").map((part) => decodeURIComponent(part.split("|").at(-1)!));
  const fields: Fields = Object.fromEntries([
    ...names.map((name, at) => [`$${at + 1}`, name]),
    ...[...new URLSearchParams(query)].map(([name, value]) => [name, { true: true, false: false }[value] ?? value]),
    ...flatten(route === "POST /vms" ? withPlainDevices(body as CreateVm) : body),
  ]);

  return [patterns!].flat().map((pattern) => fill(pattern, fields)).find(Boolean);
}
