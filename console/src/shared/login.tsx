// The login form. It appears at the URL of the wanted page, so a reload after the login shows that page.
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { useAnswer } from "./answer.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";
import type { ApiError, LoginOptions } from "./types.js";

/** The reason for the end of the session, if this page has caused it. */
export const logoutReason = signal("");

/** True during a logout. A form would lose its input to the page that is about to load. */
let isLeaving = false;

/** Ends the session, and shows the form that leads to the page `next`. */
export function logOut(next: string) {
  isLeaving = true;
  void fetch("/logout", { method: "POST" }).finally(() => location.assign(next));
}

type Refusal = Pick<ApiError, "detail" | "hint" | "code">;

/** Sends the form. Returns nothing if the browser now has a session. */
async function logIn(form: HTMLFormElement): Promise<Refusal | undefined> {
  const { user, password, code } = Object.fromEntries(new FormData(form)) as Record<string, string | undefined>;
  try {
    const response = await fetch("/login", { method: "POST", body: JSON.stringify({ user: user?.trim(), password, code: code?.trim() || undefined }) });
    return response.ok ? undefined : await response.json();
  } catch {
    return { detail: "the host does not answer", hint: "try again, or open the console on another host" };
  }
}

function PasswordForm() {
  const form = useRef<HTMLFormElement>(null);
  const [needsCode, setNeedsCode] = useState(false);
  const [wrong, setWrong] = useState<Refusal>();
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    const input = form.current?.querySelector<HTMLInputElement>(needsCode ? "#code" : wrong ? "#password" : "#user");
    input?.focus();
    input?.select();
  }, [needsCode, wrong]);
  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    const refusal = await logIn(form.current!);
    // The reload drops all that an earlier session has seen. Password managers take it as a success.
    if (!refusal) return location.reload();
    const asksForCode = !needsCode && refusal.code === "code-required";
    if (asksForCode) setNeedsCode(true);
    setWrong(asksForCode ? undefined : refusal);
    setBusy(false);
  };
  return (
    <form ref={form} method="post" onSubmit={submit}>
      <div class="field">
        <label for="user">User name</label>
        <input id="user" name="user" autocomplete="username" autocapitalize="none" spellcheck={false} required />
      </div>
      <div class="field">
        <label for="password">Password</label>
        <input id="password" name="password" type="password" autocomplete="current-password" required />
      </div>
      {needsCode && (
        <div class="field">
          <label for="code">One-time code</label>
          <input id="code" name="code" autocomplete="one-time-code" autocapitalize="none" spellcheck={false} aria-describedby="code-hint" />
          <small id="code-hint">Enter the code from your authenticator app, or a recovery code.</small>
        </div>
      )}
      {wrong && !isBusy && <p class="wrong" role="alert"><Icon of="critical" /><span><Text of={[wrong.detail, wrong.hint].filter(Boolean).join(" – ")} /></span></p>}
      <button class="main" disabled={isBusy}>{isBusy ? "Logging in…" : "Log in"}</button>
    </form>
  );
}

export function Login({ hasEnded }: { hasEnded: boolean }) {
  const { is: options, wrong } = useAnswer<LoginOptions>("/login-options");
  const { providers = [], has_users = true } = options ?? {};
  const next = encodeURIComponent(location.pathname + location.search);
  return !isLeaving && (options || wrong) && (
    <main class="login">
      <h1>Log in to Holdfast</h1>
      {hasEnded && <p class="plan" role="status">{logoutReason.value || "Your session has ended. It has expired, or your access has changed."}</p>}
      {providers.map((name) => <a key={name} class="button" target="_self" href={`/login/oidc/${name}?next=${next}`}>Log in with {name}</a>)}
      {has_users && providers.length > 0 && <p class="dim">Or log in as a local user:</p>}
      {has_users && <PasswordForm />}
      {!has_users && !providers.length && (
        <p>
          No user can log in yet. Add one on a host, and reload this page: <code class="secret">holdfast user add NAME --role admin</code>
          After a trust reset or a site restore, set a new password instead: <code class="secret">holdfast user set NAME --ask-password</code>
        </p>
      )}
      <small>On a host, <code>holdfast web-console</code> prints a link that needs no password.</small>
    </main>
  );
}
