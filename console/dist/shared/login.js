import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The login form. It appears at the URL of the wanted page, so a reload after the login shows that page.
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { useAnswer } from "./answer.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";
/** The reason for the end of the session, if this page has caused it. */
export const logoutReason = signal("");
/** True during a logout. A form would lose its input to the page that is about to load. */
let isLeaving = false;
/** Ends the session, and shows the form that leads to the page `next`. */
export function logOut(next) {
    isLeaving = true;
    void fetch("/logout", { method: "POST" }).finally(() => location.assign(next));
}
/** Sends the form. Returns nothing if the browser now has a session. */
async function logIn(form) {
    const { user, password, code } = Object.fromEntries(new FormData(form));
    try {
        const response = await fetch("/login", { method: "POST", body: JSON.stringify({ user: user?.trim(), password, code: code?.trim() || undefined }) });
        return response.ok ? undefined : await response.json();
    }
    catch {
        return { detail: "the host does not answer", hint: "try again, or open the console on another host" };
    }
}
function PasswordForm() {
    const form = useRef(null);
    const [needsCode, setNeedsCode] = useState(false);
    const [wrong, setWrong] = useState();
    const [isBusy, setBusy] = useState(false);
    useEffect(() => {
        const input = form.current?.querySelector(needsCode ? "#code" : wrong ? "#password" : "#user");
        input?.focus();
        input?.select();
    }, [needsCode, wrong]);
    const submit = async (event) => {
        event.preventDefault();
        setBusy(true);
        const refusal = await logIn(form.current);
        // The reload drops all that an earlier session has seen. Password managers take it as a success.
        if (!refusal)
            return location.reload();
        const asksForCode = !needsCode && refusal.code === "code-required";
        if (asksForCode)
            setNeedsCode(true);
        setWrong(asksForCode ? undefined : refusal);
        setBusy(false);
    };
    return (_jsxs("form", { ref: form, method: "post", onSubmit: submit, children: [_jsxs("div", { class: "field", children: [_jsx("label", { for: "user", children: "User name" }), _jsx("input", { id: "user", name: "user", autocomplete: "username", autocapitalize: "none", spellcheck: false, required: true })] }), _jsxs("div", { class: "field", children: [_jsx("label", { for: "password", children: "Password" }), _jsx("input", { id: "password", name: "password", type: "password", autocomplete: "current-password", required: true })] }), needsCode && (_jsxs("div", { class: "field", children: [_jsx("label", { for: "code", children: "One-time code" }), _jsx("input", { id: "code", name: "code", autocomplete: "one-time-code", autocapitalize: "none", spellcheck: false, "aria-describedby": "code-hint" }), _jsx("small", { id: "code-hint", children: "Enter the code from your authenticator app, or a recovery code." })] })), wrong && !isBusy && _jsxs("p", { class: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsx("span", { children: _jsx(Text, { of: [wrong.detail, wrong.hint].filter(Boolean).join(" – ") }) })] }), _jsx("button", { class: "main", disabled: isBusy, children: isBusy ? "Logging in…" : "Log in" })] }));
}
export function Login({ hasEnded }) {
    const { is: options, wrong } = useAnswer("/login-options");
    const { providers = [], has_users = true } = options ?? {};
    const next = encodeURIComponent(location.pathname + location.search);
    return !isLeaving && (options || wrong) && (_jsxs("main", { class: "login", children: [_jsx("h1", { children: "Log in to Holdfast" }), hasEnded && _jsx("p", { class: "plan", role: "status", children: logoutReason.value || "Your session has ended. It has expired, or your access has changed." }), providers.map((name) => _jsxs("a", { class: "button", target: "_self", href: `/login/oidc/${name}?next=${next}`, children: ["Log in with ", name] }, name)), has_users && providers.length > 0 && _jsx("p", { class: "dim", children: "Or log in as a local user:" }), has_users && _jsx(PasswordForm, {}), !has_users && !providers.length && (_jsxs("p", { children: ["No user can log in yet. Add one on a host, and reload this page: ", _jsx("code", { class: "secret", children: "holdfast user add NAME --role admin" }), "After a trust reset or a site restore, set a new password instead: ", _jsx("code", { class: "secret", children: "holdfast user set NAME --ask-password" })] })), _jsxs("small", { children: ["On a host, ", _jsx("code", { children: "holdfast web-console" }), " prints a link that needs no password."] })] }));
}
