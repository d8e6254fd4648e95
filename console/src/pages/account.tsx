// The settings tab for the user's own account: password, second factor and a token for the command line.
import { newPassword } from "../actions/people.js";
import { Button } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Refused, callApi } from "../shared/api.js";
import { Dialog, type Field, Notes, openDialog, showError } from "../shared/dialog.js";
import { count, time } from "../shared/format.js";
import { logOut, logoutReason } from "../shared/login.js";
import { Facts, Section, State } from "../shared/parts.js";
import { ownRoles } from "../shared/rights.js";
import { me } from "../shared/store.js";
import type { LoginOptions, Me, PersonalToken, RecoveryCodes, TotpSecret, User } from "../shared/types.js";

const PASSWORD: Field = { name: "password", label: "Your password", kind: "password", autocomplete: "current-password", required: true };
const CODE: Field = { name: "code", label: "One-time code", autocomplete: "one-time-code", required: true };
/** Width of the light border that scanners need, in modules. */
const QR_MARGIN = 4;

const changePassword = ({ name }: User) =>
  openDialog({
    title: "Change your password", about: "All your sessions end, including this one.", account: name,
    fields: [{ ...PASSWORD, name: "old_password", label: "Current password" }, newPassword("New password"), { ...newPassword("New password again"), name: "again", hint: undefined }],
    verb: "Change",
    act: async ({ again, ...values }) => {
      if (again !== values.password) throw new Refused(0, "the new passwords differ", "type them again", "again");
      await callApi("PUT", "/me/password", values);
      logoutReason.value = "Your password is changed. Log in with the new one.";
    },
  });

function QrCode({ rows }: { rows: string[] }) {
  const size = rows.length + 2 * QR_MARGIN;
  const squares = rows.flatMap((row, y) => [...row].map((module, x) => (module === "1" ? `M${x + QR_MARGIN} ${y + QR_MARGIN}h1v1h-1z` : "")));
  return <svg class="qr" viewBox={`0 0 ${size} ${size}`} role="img" aria-label="QR code with the key"><path d={squares.join("")} /></svg>;
}

const showRecoveryCodes = (name: string, codes: string) =>
  openDialog({
    title: "Store your recovery codes",
    about: (
      <>
        The second factor is on, and your other sessions have ended. If you lose the app, each of these codes replaces it once. They are not shown again.
        <code class="secret">{codes}</code>
        <a href={`data:text/plain,${encodeURIComponent(`${codes}\n`)}`} download={`holdfast-${name}-recovery-codes.txt`}>Download them as a file</a>
      </>
    ),
    verb: "Done", dismiss: "",
  });

async function enableTotp({ name }: User) {
  const { secret, qr_code } = await callApi<TotpSecret>("POST", "/me/totp-secret");
  openDialog({
    title: "Turn on the second factor", account: name,
    about: <>Scan this code with an authenticator app, or copy the key into the app.<QrCode rows={qr_code} /><code class="secret">{secret}</code></>,
    fields: [{ ...CODE, hint: "the six digits that the app now shows" }, PASSWORD], verb: "Turn on",
    request: (values) => ["POST", "/me/totp/enable", { ...values, secret }],
    done: ({ recovery_codes }: RecoveryCodes) => void showRecoveryCodes(name, recovery_codes.join("\n")),
  });
}

const disableTotp = ({ name }: User) =>
  openDialog({
    title: "Turn off the second factor?", about: "Your recovery codes are deleted. If the cluster requires a second factor, you must then add a new one.", account: name,
    fields: [{ ...CODE, hint: "from the app, or a recovery code" }, PASSWORD], verb: "Turn off",
    request: (values) => ["POST", "/me/totp/disable", values], done: () => "The second factor is off",
  });

const createToken = ({ name, has_totp }: User) =>
  openDialog({
    title: "New personal token", account: name, fields: has_totp ? [PASSWORD, CODE] : [PASSWORD], verb: "Create",
    request: (values) => ["POST", "/login", { ...values, user: name }],
    done: ({ token, expires_ms }: PersonalToken) =>
      void openDialog({
        title: "Save your token now", about: <>The token acts as you until {time(expires_ms)}, so keep it secret.<code class="secret">{token}</code></>,
        verb: "Done", dismiss: "",
      }),
  });

function CommandLine({ user }: { user?: User | null }) {
  const providers = useAnswer<LoginOptions>(user ? undefined : "/login-options").is?.providers ?? [];
  const links = providers.map((name) => <a key={name} class="button" target="_blank" href={`/login/oidc/${name}?token=true`}>Personal token from {name}</a>);
  return (user || links.length > 0) && (
    <Section title="Command line" tools={user ? <Button label="New personal token…" run={() => createToken(user)} /> : links}>
      <p class="dim">A personal token lets a script act under your name, with your roles. On a workstation, <code>holdfast login</code> gets one for you.</p>
    </Section>
  );
}

const SecondFactor = ({ of: user }: { of: User }) =>
  user.has_totp ? (
    <Section title="Second factor" tools={<Button label="Turn off…" isDangerous run={() => disableTotp(user)} />}>
      <p><State of={user.recovery_codes ? "ok" : "warning"}>on, with {count(user.recovery_codes, "recovery code")} left</State></p>
      <p class="dim">To use another app or get new recovery codes, turn it off and on again.</p>
    </Section>
  ) : (
    <Section title="Second factor" tools={<Button label="Turn on…" run={() => void enableTotp(user).catch(showError)} />}>
      <p><State of="off" tone="off" /></p>
      <p class="dim">With a second factor, a login also needs a one-time code from an authenticator app.</p>
    </Section>
  );

/** The only page for a user who lacks a required second factor. */
export function Enrolment() {
  const { user } = useAnswer<Me>("/me").is ?? me.value!;
  return (
    <main class="login">
      <h1>Add a second factor</h1>
      {user?.must_enrol ? (
        <>
          <p>This cluster requires a one-time code at each login. You need an authenticator app, for example on your phone.</p>
          <button class="main" onClick={() => void enableTotp(user).catch(showError)}>Turn on…</button>
        </>
      ) : (
        <button class="main" onClick={() => location.reload()}>Continue to the console</button>
      )}
      <button onClick={() => logOut("/")}>Log out</button>
      <Notes />
      <Dialog />
    </main>
  );
}

export function Account() {
  const { user, session_user, actor, until_ms } = useAnswer<Me>("/me").is ?? me.value!;
  return (
    <>
      <header class="page">
        <h1>Your account</h1>
        <span class="tools">{user && <Button label="Change password…" run={() => changePassword(user)} />}</span>
      </header>
      <Facts of={[["Name", session_user ?? actor], ["Roles", ownRoles()], ["Session ends", until_ms && time(until_ms)]]} />
      {user ? <SecondFactor of={user} /> : <p class="dim">You logged in with a link or at a login provider, so the cluster has no password for you.</p>}
      <CommandLine user={user} />
    </>
  );
}
