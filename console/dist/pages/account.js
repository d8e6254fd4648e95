import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings tab for the user's own account: password, second factor and a token for the command line.
import { newPassword } from "../actions/people.js";
import { Button } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Refused, callApi } from "../shared/api.js";
import { Dialog, Notes, openDialog, showError } from "../shared/dialog.js";
import { count, time } from "../shared/format.js";
import { logOut, logoutReason } from "../shared/login.js";
import { Facts, Section, State } from "../shared/parts.js";
import { ownRoles } from "../shared/rights.js";
import { me } from "../shared/store.js";
const PASSWORD = { name: "password", label: "Your password", kind: "password", autocomplete: "current-password", required: true };
const CODE = { name: "code", label: "One-time code", autocomplete: "one-time-code", required: true };
/** Width of the light border that scanners need, in modules. */
const QR_MARGIN = 4;
const changePassword = ({ name }) => openDialog({
    title: "Change your password", about: "All your sessions end, including this one.", account: name,
    fields: [{ ...PASSWORD, name: "old_password", label: "Current password" }, newPassword("New password"), { ...newPassword("New password again"), name: "again", hint: undefined }],
    verb: "Change",
    act: async ({ again, ...values }) => {
        if (again !== values.password)
            throw new Refused(0, "the new passwords differ", "type them again", "again");
        await callApi("PUT", "/me/password", values);
        logoutReason.value = "Your password is changed. Log in with the new one.";
    },
});
function QrCode({ rows }) {
    const size = rows.length + 2 * QR_MARGIN;
    const squares = rows.flatMap((row, y) => [...row].map((module, x) => (module === "1" ? `M${x + QR_MARGIN} ${y + QR_MARGIN}h1v1h-1z` : "")));
    return _jsx("svg", { class: "qr", viewBox: `0 0 ${size} ${size}`, role: "img", "aria-label": "QR code with the key", children: _jsx("path", { d: squares.join("") }) });
}
const showRecoveryCodes = (name, codes) => openDialog({
    title: "Store your recovery codes",
    about: (_jsxs(_Fragment, { children: ["The second factor is on, and your other sessions have ended. If you lose the app, each of these codes replaces it once. They are not shown again.", _jsx("code", { class: "secret", children: codes }), _jsx("a", { href: `data:text/plain,${encodeURIComponent(`${codes}\n`)}`, download: `holdfast-${name}-recovery-codes.txt`, children: "Download them as a file" })] })),
    verb: "Done", dismiss: "",
});
async function enableTotp({ name }) {
    const { secret, qr_code } = await callApi("POST", "/me/totp-secret");
    openDialog({
        title: "Turn on the second factor", account: name,
        about: _jsxs(_Fragment, { children: ["Scan this code with an authenticator app, or copy the key into the app.", _jsx(QrCode, { rows: qr_code }), _jsx("code", { class: "secret", children: secret })] }),
        fields: [{ ...CODE, hint: "the six digits that the app now shows" }, PASSWORD], verb: "Turn on",
        request: (values) => ["POST", "/me/totp/enable", { ...values, secret }],
        done: ({ recovery_codes }) => void showRecoveryCodes(name, recovery_codes.join("\n")),
    });
}
const disableTotp = ({ name }) => openDialog({
    title: "Turn off the second factor?", about: "Your recovery codes are deleted. If the cluster requires a second factor, you must then add a new one.", account: name,
    fields: [{ ...CODE, hint: "from the app, or a recovery code" }, PASSWORD], verb: "Turn off",
    request: (values) => ["POST", "/me/totp/disable", values], done: () => "The second factor is off",
});
const createToken = ({ name, has_totp }) => openDialog({
    title: "New personal token", account: name, fields: has_totp ? [PASSWORD, CODE] : [PASSWORD], verb: "Create",
    request: (values) => ["POST", "/login", { ...values, user: name }],
    done: ({ token, expires_ms }) => void openDialog({
        title: "Save your token now", about: _jsxs(_Fragment, { children: ["The token acts as you until ", time(expires_ms), ", so keep it secret.", _jsx("code", { class: "secret", children: token })] }),
        verb: "Done", dismiss: "",
    }),
});
function CommandLine({ user }) {
    const providers = useAnswer(user ? undefined : "/login-options").is?.providers ?? [];
    const links = providers.map((name) => _jsxs("a", { class: "button", target: "_blank", href: `/login/oidc/${name}?token=true`, children: ["Personal token from ", name] }, name));
    return (user || links.length > 0) && (_jsx(Section, { title: "Command line", tools: user ? _jsx(Button, { label: "New personal token\u2026", run: () => createToken(user) }) : links, children: _jsxs("p", { class: "dim", children: ["A personal token lets a script act under your name, with your roles. On a workstation, ", _jsx("code", { children: "holdfast login" }), " gets one for you."] }) }));
}
const SecondFactor = ({ of: user }) => user.has_totp ? (_jsxs(Section, { title: "Second factor", tools: _jsx(Button, { label: "Turn off\u2026", isDangerous: true, run: () => disableTotp(user) }), children: [_jsx("p", { children: _jsxs(State, { of: user.recovery_codes ? "ok" : "warning", children: ["on, with ", count(user.recovery_codes, "recovery code"), " left"] }) }), _jsx("p", { class: "dim", children: "To use another app or get new recovery codes, turn it off and on again." })] })) : (_jsxs(Section, { title: "Second factor", tools: _jsx(Button, { label: "Turn on\u2026", run: () => void enableTotp(user).catch(showError) }), children: [_jsx("p", { children: _jsx(State, { of: "off", tone: "off" }) }), _jsx("p", { class: "dim", children: "With a second factor, a login also needs a one-time code from an authenticator app." })] }));
/** The only page for a user who lacks a required second factor. */
export function Enrolment() {
    const { user } = useAnswer("/me").is ?? me.value;
    return (_jsxs("main", { class: "login", children: [_jsx("h1", { children: "Add a second factor" }), user?.must_enrol ? (_jsxs(_Fragment, { children: [_jsx("p", { children: "This cluster requires a one-time code at each login. You need an authenticator app, for example on your phone." }), _jsx("button", { class: "main", onClick: () => void enableTotp(user).catch(showError), children: "Turn on\u2026" })] })) : (_jsx("button", { class: "main", onClick: () => location.reload(), children: "Continue to the console" })), _jsx("button", { onClick: () => logOut("/"), children: "Log out" }), _jsx(Notes, {}), _jsx(Dialog, {})] }));
}
export function Account() {
    const { user, session_user, actor, until_ms } = useAnswer("/me").is ?? me.value;
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page", children: [_jsx("h1", { children: "Your account" }), _jsx("span", { class: "tools", children: user && _jsx(Button, { label: "Change password\u2026", run: () => changePassword(user) }) })] }), _jsx(Facts, { of: [["Name", session_user ?? actor], ["Roles", ownRoles()], ["Session ends", until_ms && time(until_ms)]] }), user ? _jsx(SecondFactor, { of: user }) : _jsx("p", { class: "dim", children: "You logged in with a link or at a login provider, so the cluster has no password for you." }), _jsx(CommandLine, { user: user })] }));
}
