//! Judges, hashes and verifies passwords on other threads, a few at a time.
//!
//! The hash is Argon2id (RFC 9106) with 19 MiB and two passes. Each hash names its parameters, so they can rise.

use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::PasswordHash;
use holdfast_net::pin::random;
use std::ops::RangeInclusive;
use tokio::sync::Semaphore;

const PASSWORD_CHARS: RangeInclusive<usize> = 12..=128;
/// Number of characters whose strength is judged. The time to judge a text of symbols grows steeply with its length.
const JUDGED_CHARS: usize = 32;

/// Limit on concurrent verifications, which bounds the memory and CPU time that strangers can take from the guests.
static VERIFIERS: Semaphore = Semaphore::const_new(2);
/// Separate limit for hashing new passwords, so that an admin's reset never waits behind a flood of logins.
static HASHERS: Semaphore = Semaphore::const_new(1);
/// Separate limit for hashing requests that have an idempotency key.
static REQUEST_HASHERS: Semaphore = Semaphore::const_new(1);

/// Returns the hash of a new password, unless it is weak. `names` are words that an attacker would try first.
pub async fn accept(password: String, names: [&str; 2]) -> Result<PasswordHash, ApiError> {
    let password = holdfast_text::trim(&password).to_owned();
    let names = names.map(str::to_owned);
    in_turn(&HASHERS, move || match weakness(&password, &[&names[0], &names[1], "holdfast"]) {
        Some(weakness) => Err(ApiError::new(ErrorKind::Invalid, weakness)
            .hint("use four or more unrelated words, or let a password manager choose")
            .code("weak-password")
            .field("password")),
        None => hash(&password).map_err(failed),
    })
    .await?
}

/// Returns true if the password has this hash. It does the same work without a hash, which hides unknown names.
///
/// Version 0.2 hashed a password with its byte order mark and the white space around it, so that form counts too.
pub async fn verify(password: String, stored: Option<PasswordHash>) -> Result<bool, ApiError> {
    in_turn(&VERIFIERS, move || {
        let stored = stored.as_ref().and_then(|it| argon2::PasswordHash::new(&it.0).ok());
        let fits = |password: &str| match &stored {
            Some(stored) => Argon2::default().verify_password(password.as_bytes(), stored).is_ok(),
            None => {
                drop(std::hint::black_box(hash(password)));
                false
            }
        };
        let visible = holdfast_text::trim(&password);
        fits(visible) || (visible != password && fits(&password))
    })
    .await
}

/// Hashes a request as slowly as a password. It may contain one, and its idempotency key may be easy to guess.
pub(crate) async fn request_hash(key: [u8; 32], request: Vec<u8>) -> Result<u64, ApiError> {
    in_turn(&REQUEST_HASHERS, move || {
        let mut hash = [0; 8];
        Argon2::default().hash_password_into(&request, &key, &mut hash).map_err(failed)?;
        Ok(u64::from_le_bytes(hash))
    })
    .await?
}

fn weakness(password: &str, names: &[&str]) -> Option<String> {
    if !PASSWORD_CHARS.contains(&password.chars().count()) {
        let (min, max) = PASSWORD_CHARS.into_inner();
        return Some(format!("the password must have {min} to {max} characters"));
    }
    let judged = String::from_iter(password.chars().take(JUDGED_CHARS));
    let is_weak = zxcvbn::zxcvbn(&judged, names).score() < zxcvbn::Score::Four;
    is_weak.then(|| "the password is easy to guess from common words, names, dates or patterns".into())
}

fn hash(password: &str) -> argon2::password_hash::Result<PasswordHash> {
    let mut salt = [0; argon2::RECOMMENDED_SALT_LEN];
    random(&mut salt);
    Ok(PasswordHash(Argon2::default().hash_password_with_salt(password.as_bytes(), &salt)?.to_string()))
}

async fn in_turn<T: Send + 'static>(
    turns: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let turn = turns.acquire().await;
    let thread = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, because it keeps running if the client disconnects.
        let _turn = turn;
        work()
    });
    thread.await.map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorKind::Internal, format!("cannot hash the password: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_gets_the_hash_of_the_reference_implementation_of_argon2id() {
        assert_eq!(request_hash([7; 32], b"request".into()).await.unwrap(), 0x5617_3890_50c8_42ee);
    }

    #[tokio::test]
    async fn weak_passwords_are_refused_and_others_get_a_salted_hash() {
        let new = |password: &str| accept(password.into(), ["kowalczykova", "lab"]);
        let long = "xK3 ".repeat(33);
        for weak in ["", "x7#Qp", "P@ssw0rd1234", "Holdfast2026!", "Kowalczykova1!", "qwertyuiop123", &long] {
            assert_eq!(&*new(weak).await.expect_err(weak).code, "weak-password");
        }
        let good = "İki größe ȺȾ lantern mosaic 密码";
        let hash = new(good).await.unwrap();
        assert!(hash.0.starts_with("$argon2id$v=19$m=19456,t=2,p=1$") && hash != new(good).await.unwrap());
        assert!(verify(good.into(), Some(hash.clone())).await.unwrap());
        assert!(!verify("other".into(), Some(hash)).await.unwrap());
        assert!(!verify(String::new(), None).await.unwrap());
    }

    #[tokio::test]
    async fn a_new_password_is_trimmed_and_one_of_version_0_2_still_fits() {
        let visible = "lantern mosaic walrus thimble";
        let saved = format!("\u{feff}{visible} ");

        let new = accept(saved.clone(), ["ada", "lab"]).await.unwrap();
        assert!(verify(visible.into(), Some(new.clone())).await.unwrap());
        assert!(verify(saved.clone(), Some(new)).await.unwrap());

        let old = hash(&saved).unwrap();
        assert!(verify(saved, Some(old)).await.unwrap());
    }
}
