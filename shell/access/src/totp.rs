//! One-time codes of authenticator apps (RFC 6238), and the recovery codes that replace a lost app.

use holdfast_api::token::to_hex;
use holdfast_api::users::{RecoveryCodes, TotpSecret};
use holdfast_cluster::{OneTimeCode, TokenHash, Totp};
use holdfast_net::pin::{random, sha256};
use qrcode::QrCode;
use totp_rs::{Builder, Secret};

/// Length of a secret, as RFC 4226 section 4 recommends.
const SECRET_BYTES: usize = 20;
const RECOVERY_CODES: usize = 10;
/// Length of a recovery code. It is long enough to need neither a slow hash nor a limit on guesses.
const RECOVERY_BYTES: usize = 10;

pub(crate) fn new_secret(user: &str, cluster: &str) -> TotpSecret {
    let secret = Secret::new_stack(random_bytes::<SECRET_BYTES>()).to_base32();
    let url = format!("otpauth://totp/Holdfast:{user}@{cluster}?secret={secret}&issuer=Holdfast");
    let draw =
        |code: QrCode| code.render::<char>().quiet_zone(false).dark_color('1').light_color('0').build();
    let picture = QrCode::new(&url).map(draw).unwrap_or_default();
    TotpSecret { secret, url, qr_code: picture.lines().map(String::from).collect() }
}

/// Returns a new second factor, if `code` proves that an app has the secret.
pub(crate) fn enrol(secret: &str, code: &str, now: u64) -> Option<(Totp, RecoveryCodes)> {
    let secret = Secret::try_from_base32(secret).ok().filter(|it| it.as_bytes().len() == SECRET_BYTES)?;
    let OneTimeCode::Step(step) = read(secret.as_bytes(), code, now)? else { return None };
    let new_code = |_| Vec::from_iter(random_bytes::<RECOVERY_BYTES>().chunks(2).map(to_hex)).join("-");
    let codes = Vec::from_iter((0..RECOVERY_CODES).map(new_code));
    let recovery_codes = codes.iter().filter_map(|code| recovery_hash(code)).collect();
    let totp = Totp { secret: secret.as_bytes().into(), used_steps: vec![step], recovery_codes };
    Some((totp, RecoveryCodes { recovery_codes: codes }))
}

/// Parses a recovery code or an app's code. Returns `None` for a wrong app code. The app's clock may be one step off.
pub(crate) fn read(secret: &[u8], typed: &str, now: u64) -> Option<OneTimeCode> {
    recovery_hash(typed).map(OneTimeCode::Recovery).or_else(|| {
        let app = Builder::new().with_secret(Secret::new(secret.into())).with_skew(1).build().ok()?;
        app.check(&plain(typed), now).map(OneTimeCode::Step)
    })
}

fn recovery_hash(typed: &str) -> Option<TokenHash> {
    let plain = plain(typed);
    (plain.len() == 2 * RECOVERY_BYTES).then(|| TokenHash(sha256(plain.as_bytes())))
}

fn plain(typed: &str) -> String {
    typed.trim().replace([' ', '-'], "").to_ascii_lowercase()
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    random(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_of_rfc_6238_confirms_its_secret_and_is_then_spent() {
        let secret = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
        assert!(enrol(secret, "287083", 59).is_none() && enrol(secret, "287082", 90).is_none());
        assert!(enrol(secret, &"0".repeat(2 * RECOVERY_BYTES), 59).is_none());
        let (totp, shown) = enrol(secret, "287 082", 89).unwrap();
        let works = |typed: &str, now| read(&totp.secret, typed, now).is_some_and(|it| totp.is_unused(it));
        assert!(!works("287082", 59) && works("081804", 1_111_111_109));
        assert!(works(&shown.recovery_codes[3].to_uppercase(), 0) && !works("0000-0000-0000-0000-0000", 0));
    }

    #[test]
    fn the_longest_names_fit_into_a_qr_code() {
        let rows = new_secret(&"u".repeat(63), &"c".repeat(63)).qr_code;
        assert!(rows[0].starts_with("11111110") && rows.iter().all(|row| row.len() == rows.len()));
    }
}
