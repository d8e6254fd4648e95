// The settings tab for the certificate of the console and the API.
import { useAnswer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { Facts, Section } from "../shared/parts.js";
import { may } from "../shared/store.js";
import { readText } from "../shared/text-file.js";
import type { CertificateStatus } from "../shared/types.js";

const install = (current?: string) =>
  openDialog({
    title: "Install certificate", about: "All hosts use it for new connections, without a restart.", verb: "Install",
    fields: [
      { name: "name", label: "DNS name", value: current, hint: "The name under which browsers reach the console.", required: true },
      { name: "chain", label: "Certificate", kind: "file", hint: "PEM, with the intermediate certificates.", required: true },
      { name: "key", label: "Private key", kind: "file", hint: "PEM, not encrypted.", required: true },
    ],
    equivalent: (values) => ["PUT", "/certificate", values],
    act: async ({ name, chain, key }) => {
      await callApi("PUT", "/certificate", { name, chain: await readText(chain as File, "chain"), key: await readText(key as File, "key") });
      return `The certificate for ${name} is installed`;
    },
  });

const remove = (name: string) =>
  openDialog({
    title: `Remove the certificate for ${name}?`, verb: "Remove",
    request: () => ["DELETE", "/certificate"],
  });

export function Certificate() {
  const { is: status, wrong } = useAnswer<CertificateStatus>("/certificate");
  const certificate = status?.certificate;
  const tools = may("admin") && (
    <span class="buttons">
      <button onClick={() => install(certificate?.name)}>Install certificate…</button>
      {certificate && <button class="risky" onClick={() => remove(certificate.name)}>Remove…</button>}
    </span>
  );
  return (
    <Section title="Certificate" tools={tools}>
      {wrong && <p class="wrong">{wrong.message}</p>}
      {status && !certificate && <p>The console uses the cluster's own certificates, so browsers warn about it.</p>}
      <Facts of={[
        ["Console", status?.url],
        ["Expires", certificate && new Date(certificate.expires_ms).toISOString().slice(0, 10)],
        ["Chain length", certificate?.chain_length],
        ["SHA-256", certificate?.fingerprint.replaceAll(":", " ")],
      ]} />
    </Section>
  );
}
