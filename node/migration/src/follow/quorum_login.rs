//! Logs in at the quorum port of a ZooKeeper leader that requires SASL.
//!
//! DIGEST-MD5 takes two round trips. An empty token gets the leader's challenge. The response to
//! that gets the leader's proof that it knows the password too.
use anyhow::{Context as _, ensure};
use node_config::Secret;
use node_security::auth::respond_to_sasl;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Each packet consists of this magic number, a status and a token.
const MAGIC: u64 = 0x5f24_3501_3501_edcc;
const IN_PROGRESS: i32 = 0;
const SUCCESS: i32 = 1;

/// The limit of RFC 2831.
const TOKEN_BYTES_MAX: u32 = 4_096;

/// Authenticates with DIGEST-MD5.
///
/// # Errors
/// Network errors, and a login that either side rejects.
pub(super) async fn log_in(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    user: &str,
    password: &Secret,
) -> anyhow::Result<()> {
    let challenge = exchange(stream, "", IN_PROGRESS).await?;
    let (response, proof) = respond_to_sasl(&challenge, "zookeeper-quorum", user, password)
        .context("the challenge is not DIGEST-MD5")?;
    ensure!(
        exchange(stream, &response, SUCCESS).await? == proof.as_bytes(),
        "the leader does not know the password"
    );
    Ok(())
}

/// Sends one token, and returns the leader's next one. The reply must have the `expected` status.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    token: &str,
    expected: i32,
) -> anyhow::Result<Vec<u8>> {
    let length = u32::try_from(token.len())?.to_be_bytes();
    stream
        .write_all(
            &[&MAGIC.to_be_bytes()[..], &IN_PROGRESS.to_be_bytes(), &length, token.as_bytes()].concat(),
        )
        .await?;
    stream.flush().await?;

    let magic = stream.read_u64().await?;
    let status = stream.read_i32().await?;
    let length = stream.read_u32().await?;
    ensure!(
        (magic, status) == (MAGIC, expected) && length <= TOKEN_BYTES_MAX,
        "the leader rejected user or password"
    );

    let mut answer = vec![0; length as usize];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}
