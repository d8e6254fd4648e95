// Generates src/shared/types.d.ts from docs/openapi.json, so that the compiler checks our use of the API.
// It also generates src/shared/rules.ts, with the server's defaults, the dangers of its routes, and the routes that a role on a tag may use.
import { readFile, writeFile } from "node:fs/promises";

const { components, paths, "x-defaults": defaults, "x-vm-settings": settings, "x-windows": windows } = JSON.parse(await readFile("../docs/openapi.json", "utf8"));

function type(schema) {
  if (schema.$ref) return schema.$ref.split("/").at(-1);
  if ("const" in schema) return JSON.stringify(schema.const);
  if (schema.enum) return schema.enum.map((one) => JSON.stringify(one)).join(" | ");
  const either = schema.oneOf ?? schema.anyOf;
  if (either) return either.map(type).join(" | ");
  if (Array.isArray(schema.type)) return schema.type.map((one) => type({ ...schema, type: one })).join(" | ");
  switch (schema.type) {
    case "integer":
    case "number":
      return "number";
    case "array":
      return `(${type(schema.items ?? {})})[]`;
    case "object":
      if (schema.properties) return fields(schema);
      return `Record<string, ${type(schema.additionalProperties || {})}>`;
    default:
      return schema.type ?? "unknown";
  }
}

function fields({ properties, required = [] }) {
  const field = ([name, schema]) => `${name}${required.includes(name) ? "" : "?"}: ${type(schema)};`;
  return `{ ${Object.entries(properties).map(field).join(" ")} }`;
}

const types = Object.entries(components.schemas).map(([name, schema]) => {
  const about = schema.description ? `/** ${schema.description.replaceAll("\n", " ")} */\n` : "";
  return `${about}export type ${name} = ${type(schema)};\n`;
});
await writeFile("src/shared/types.d.ts", `// Made by types.mjs of docs/openapi.json.\n\n${types.join("\n")}`);

const operations = Object.entries(paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(([method, operation]) => [`"${method.toUpperCase()} ${path.replace("/v1", "")}"`, operation]));
const byRoute = (key) => operations.filter(([, it]) => it[key]?.length).map(([route, it]) => `  ${route}: ${JSON.stringify(it[key])},\n`).join("");
const tagRoutes = operations.filter(([, it]) => (it["x-scope"] ?? "cluster") !== "cluster").map(([route]) => `\n  | ${route}`);
await writeFile("src/shared/rules.ts", `// Made by types.mjs of docs/openapi.json.
import type { Danger } from "./danger.js";
import type { VmSettings } from "./types.js";

export const DEFAULTS = ${JSON.stringify(defaults)};
export const NEW_SETTINGS: VmSettings = ${JSON.stringify(settings)};
export const WINDOWS: { settings: VmSettings; bus: string; model: string } = ${JSON.stringify(windows)};
export const DANGERS: Record<string, Danger[]> = {\n${byRoute("x-dangers")}};
export const TAG_FIELDS = {\n${byRoute("x-limited-fields")}};
export type TagRoute =${tagRoutes.join("")};
export type Collection = ${[...new Set(Object.keys(paths).map((path) => `"${path.split("/")[2]}"`))].join(" | ")};
`);
