//! Reads disk images from files, servers and VMware's formats, and copies them with `qemu-img`.
#![forbid(unsafe_code)]

pub mod fetch;
pub mod folder;
pub mod image_file;
pub mod local_folder;
pub mod qemu_img;
pub mod vmdk;

use tokio::io::AsyncReadExt;
use tokio::process::Child;

/// Returns a digest that is the same on all hosts.
pub fn digest(value: &impl serde::Serialize) -> u64 {
    let hash = holdfast_net::pin::sha256(&serde_json::to_vec(value).unwrap_or_default());
    u64::from_le_bytes(std::array::from_fn(|i| hash[i]))
}

fn last_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error message").to_owned()
}

/// Returns the last non-empty line that the child wrote to stderr.
async fn last_stderr_line(child: &mut Child) -> String {
    let mut said = Vec::new();
    if let Some(mut stderr) = child.stderr.take() {
        // After a read error, use the output received so far.
        let _ = stderr.read_to_end(&mut said).await;
    }
    last_line(&said)
}
