"""Creates the certificates for a trial whose application connects over TLS."""

import subprocess
from pathlib import Path

SECURE_PORT = 2281

# Every address that a client or a server uses: loopback, the three members, and the bridge.
ADDRESSES = ["127.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.254"]


class Certificates:
    """The PEM files of a certificate authority, a server certificate and a client certificate."""

    def __init__(self, parent: Path) -> None:
        self._directory = parent / "certificates"
        self.authority = self._directory / "authority.pem"
        self.client = self._directory / "client.pem"
        self.client_key = self._directory / "client.key"
        self._key_store = self._directory / "key-store.pem"

    def create(self) -> None:
        """Generates the keys and certificates."""
        self._directory.mkdir()
        self._issue("authority")

        signed = ["-CA", "authority.pem", "-CAkey", "authority.key"]
        signed += ["-addext", "basicConstraints=CA:FALSE"]
        signed += ["-addext", "subjectAltName=" + ",".join(f"IP:{address}" for address in ADDRESSES)]
        self._issue("server", *signed)
        self._issue("client", *signed)

        # ZooKeeper reads the key and the certificate from one file.
        parts = [(self._directory / name).read_text() for name in ("server.key", "server.pem")]
        self._key_store.write_text("".join(parts))

    def server_settings(self) -> str:
        """Returns the `zoo.cfg` lines for a port that requires a client certificate."""
        return (
            f"secureClientPort={SECURE_PORT}\n"
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
            f"ssl.keyStore.location={self._key_store}\n"
            f"ssl.trustStore.location={self.authority}\n"
        )

    def _issue(self, name: str, *options: str) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-days", "365"]
        names = ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        subprocess.run([*command, *names, *options], cwd=self._directory, check=True)
