// Finds the dangers that the server has recorded for a request.
import type { ApiRequest } from "./api.js";
import { DANGERS } from "./rules.js";

export interface Danger {
  harm: "disruptive" | "irreversible";
  warning: string;
  when: "always" | "field" | "losses";
  field?: string;
  value?: string;
}

export interface Risk {
  warnings: string[];
  /** The text to type before a request that cannot be undone. */
  typed?: string;
  /** True if the request's dry run lists `losses`. */
  mayLose: boolean;
}

/** Returns the risk of a request, given the `losses` of its dry run. `name` replaces the name in its path as the text to type. */
export function riskOf([method, url, body]: ApiRequest, losses: string[] = [], name?: string): Risk {
  const [path, query] = url.split("?");
  const parts = `${method} ${path}`.split("/");
  const fits = (route: string[]) => route.length === parts.length && route.every((part, at) => part[0] === "{" || part === parts[at]);
  const [route = "", dangers = []] = Object.entries(DANGERS).find(([route]) => fits(route.split("/"))) ?? [];
  const names = new Map(route.split("/").flatMap((part, at) => (part[0] === "{" ? [[part, decodeURIComponent(parts[at].split("|").at(-1)!)]] : [])));
  const fields: Record<string, unknown> = { ...Object.fromEntries(new URLSearchParams(query)), ...body };
  const found = dangers.filter(({ when, field, value }) => (when === "losses" ? losses.length : when === "always" || String(fields[field!]) === value));
  return {
    warnings: found.flatMap(({ when, warning }) => (when === "losses" ? losses : warning.replace(/{\w+}/g, (part) => names.get(part)!))),
    typed: found.some(({ harm }) => harm === "irreversible") ? (name ?? [...names.values()].at(-1) ?? "yes") : undefined,
    mayLose: dangers.some(({ when }) => when === "losses"),
  };
}
