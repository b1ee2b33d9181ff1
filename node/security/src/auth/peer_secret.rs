//! Lets two members prove to each other that they know a shared secret, without sending it.
//!
//! 1. The caller sends [`MAGIC`] and a nonce, and the callee answers with a nonce.
//! 2. The caller sends its proof: HMAC-SHA256 of its role and both nonces.
//! 3. The callee sends its proof. It comes last, so that an unauthenticated caller gets nothing on
//!    which to test guesses offline.
use std::io;

use hmac::{Hmac, KeyInit as _, Mac as _};
use node_config::Secret;
use sha2::Sha256;
use subtle::ConstantTimeEq as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Starts the exchange. Its first byte distinguishes it from HTTP/2 and TLS.
pub const MAGIC: [u8; 8] = *b"\0corral1";

/// A nonce or a proof.
type Block = [u8; 32];

/// Performs the exchange as the caller.
pub async fn connect(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), secret: &Secret) -> io::Result<()> {
    let exchange = async {
        let own: Block = rand::random();
        stream.write_all(&[&MAGIC[..], &own].concat()).await?;
        let nonces = [own, read(stream).await?];
        stream.write_all(&proof(secret, "caller", &nonces)).await?;
        io::Result::Ok(proof(secret, "callee", &nonces).ct_eq(&read::<32>(stream).await?))
    };

    if exchange.await.is_ok_and(bool::from) {
        return Ok(());
    }
    Err(io::Error::other("the peer's secret does not match ours, or it has not proved the secret"))
}

/// Performs the exchange as the callee, accepting any of `secrets`.
pub async fn accept(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    secrets: &[Secret],
) -> io::Result<()> {
    if read(stream).await? != MAGIC {
        return Err(io::Error::other("the peer has not proved the secret in `corral.peerSecretFile`"));
    }

    let nonces = [read(stream).await?, rand::random()];
    stream.write_all(&nonces[1]).await?;

    let received: Block = read(stream).await?;
    let secret = secrets.iter().find(|secret| proof(secret, "caller", &nonces).ct_eq(&received).into());
    let secret =
        secret.ok_or_else(|| io::Error::other("the peer's secret does not match `corral.peerSecretFile`"))?;

    stream.write_all(&proof(secret, "callee", &nonces)).await
}

fn proof(secret: &Secret, role: &str, nonces: &[Block; 2]) -> Block {
    let mac = Hmac::<Sha256>::new_from_slice(secret.0.as_bytes()).expect("HMAC takes keys of any length");
    mac.chain_update(role).chain_update(nonces.as_flattened()).finalize().into_bytes().into()
}

async fn read<const N: usize>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn caller_needs_one_of_the_secrets() {
        let [old, new, wrong] = ["old", "new", "wrong"].map(|text| Secret(text.to_owned()));
        let accepted = &[old.clone(), new.clone()];
        for (secret, passes) in [(old, true), (new, true), (wrong, false)] {
            let (mut near, mut far) = duplex(64);
            let (caller, callee) =
                tokio::join!(connect(&mut near, &secret), async move { accept(&mut far, accepted).await });
            assert_eq!([caller.is_ok(), callee.is_ok()], [passes; 2]);
        }
    }

    #[tokio::test]
    async fn callee_cannot_reflect_the_proof() {
        let (mut near, mut far) = duplex(64);
        let secret = Secret("secret".to_owned());
        let mirror = async {
            read::<8>(&mut far).await.unwrap();
            for _ in 0..2 {
                let block: Block = read(&mut far).await.unwrap();
                far.write_all(&block).await.unwrap();
            }
        };

        assert!(tokio::join!(connect(&mut near, &secret), mirror).0.is_err());
    }
}
