import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings tab for the certificate of the console and the API.
import { useAnswer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { Facts, Section } from "../shared/parts.js";
import { may } from "../shared/store.js";
import { readText } from "../shared/text-file.js";
const install = (current) => openDialog({
    title: "Install certificate", about: "All hosts use it for new connections, without a restart.", verb: "Install",
    fields: [
        { name: "name", label: "DNS name", value: current, hint: "The name under which browsers reach the console.", required: true },
        { name: "chain", label: "Certificate", kind: "file", hint: "PEM, with the intermediate certificates.", required: true },
        { name: "key", label: "Private key", kind: "file", hint: "PEM, not encrypted.", required: true },
    ],
    equivalent: (values) => ["PUT", "/certificate", values],
    act: async ({ name, chain, key }) => {
        await callApi("PUT", "/certificate", { name, chain: await readText(chain, "chain"), key: await readText(key, "key") });
        return `The certificate for ${name} is installed`;
    },
});
const remove = (name) => openDialog({
    title: `Remove the certificate for ${name}?`, verb: "Remove",
    request: () => ["DELETE", "/certificate"],
});
export function Certificate() {
    const { is: status, wrong } = useAnswer("/certificate");
    const certificate = status?.certificate;
    const tools = may("admin") && (_jsxs("span", { class: "buttons", children: [_jsx("button", { onClick: () => install(certificate?.name), children: "Install certificate\u2026" }), certificate && _jsx("button", { class: "risky", onClick: () => remove(certificate.name), children: "Remove\u2026" })] }));
    return (_jsxs(Section, { title: "Certificate", tools: tools, children: [wrong && _jsx("p", { class: "wrong", children: wrong.message }), status && !certificate && _jsx("p", { children: "The console uses the cluster's own certificates, so browsers warn about it." }), _jsx(Facts, { of: [
                    ["Console", status?.url],
                    ["Expires", certificate && new Date(certificate.expires_ms).toISOString().slice(0, 10)],
                    ["Chain length", certificate?.chain_length],
                    ["SHA-256", certificate?.fingerprint.replaceAll(":", " ")],
                ] })] }));
}
