#!/usr/bin/env bash
# Generates one of the kinds of certificate that kinds.md lists. The certificate tests in
# tests/suite/third_party/certificates.rs call this for each kind.
#
#     kinds.sh KIND NUMBER    NUMBER makes the name of the certificate authority unique
#
# It writes to the current directory: the trust store ca.pem, the key store store.EXTENSION, and
# client.pem, which has the same key and chain as the key store.
set -euo pipefail

name=authority-$2
password='store-secret'
rsa=(-newkey rsa:2048)
ec() { echo "-newkey ec -pkeyopt ec_paramgen_curve:$1"; }
read -ra p256 <<<"$(ec P-256)"
read -ra p384 <<<"$(ec P-384)"
read -ra p521 <<<"$(ec P-521)"
leaf=basicConstraints=CA:FALSE

authority() { openssl req -x509 -nodes -days 2 -subj "/CN=$name" -keyout ca.key -out ca.pem "$@"; }
request() { openssl req -new -nodes -subj /CN=localhost -keyout own.key -out own.csr "$@"; }

# Without extensions, OpenSSL before 3.2 writes an X.509 version 1 certificate.
sign() { # sign HASH [EXTENSION]...
    local extensions=()
    if [ $# -gt 1 ]; then printf '%s\n' "${@:2}" >extensions && extensions=(-extfile extensions); fi
    openssl x509 -req -in own.csr -CA "${issuer:-ca}.pem" -CAkey "${issuer:-ca}.key" -days "${days:-2}" \
        "-$1" "${extensions[@]}" -out own.crt
}

usual() { authority "${p256[@]}" && request "${p256[@]}" && sign sha256 $leaf "$@"; }
intermediate() {
    authority "${p256[@]}"
    openssl req -x509 -nodes -days 2 -subj "/CN=sub-$name" "${p256[@]}" -CA ca.pem -CAkey ca.key \
        -keyout sub.key -out sub.pem "$@"
    request "${p256[@]}" && issuer=sub sign sha256 $leaf
    cat sub.pem >>own.crt
}

pkcs12() { openssl pkcs12 -export -inkey own.key -in own.crt -passout pass:$password -out store.p12 "$@"; }

# As in ZooKeeper's guide, the certificate is self-signed and in the trust store itself.
keytool_store() { # keytool_store FILE TYPE OPTIONS...
    local store=(-keystore "$1" -storetype "$2" -storepass "$password" -keypass "$password" -alias own)
    keytool -genkeypair -dname "CN=localhost,O=$name" "${store[@]}" "${@:3}"
    keytool -importkeystore -srckeystore "$1" -srcstorepass $password -destkeystore copy.p12 \
        -deststoretype PKCS12 -deststorepass $password
    openssl pkcs12 -in copy.p12 -passin pass:$password -nodes -nocerts | openssl pkey -out own.key
    openssl pkcs12 -in copy.p12 -passin pass:$password -nokeys | openssl x509 -out own.crt
    cp own.crt ca.pem
}

traditional() { openssl pkey -in own.key -traditional | cat - own.crt >store.pem; }

case $1 in
    "RSA 2048") authority "${rsa[@]}" && request "${rsa[@]}" && sign sha256 $leaf ;;
    "RSA 3072, SHA-512") authority -newkey rsa:3072 && request -newkey rsa:3072 && sign sha512 $leaf ;;
    "RSA-PSS") authority -newkey rsa-pss && request -newkey rsa-pss && sign sha256 $leaf ;;
    "P-256") usual ;;
    "P-384, SHA-512") authority "${p384[@]}" && request "${p384[@]}" && sign sha512 $leaf ;;
    "P-521") authority "${p521[@]}" && request "${p521[@]}" && sign sha512 $leaf ;;
    "P-256, signed by P-521") authority "${p521[@]}" && request "${p256[@]}" && sign sha256 $leaf ;;
    Ed25519 | Ed448) authority "${p256[@]}" && request -newkey "${1,,}" && sign sha256 $leaf ;;
    "version 1") authority "${rsa[@]}" && request "${rsa[@]}" && sign sha256 ;;
    "version 1, self-signed")
        request "${rsa[@]}" -subj "/CN=$name"
        openssl x509 -req -in own.csr -signkey own.key -days 2 | tee own.crt >ca.pem
        ;;
    "CA:TRUE") authority "${p256[@]}" && request "${p256[@]}" && sign sha256 basicConstraints=critical,CA:TRUE ;;
    "critical policy") usual certificatePolicies=critical,1.2.3.4 ;;
    "anyExtendedKeyUsage") usual extendedKeyUsage=anyExtendedKeyUsage ;;
    "only a URI as alternative name") usual subjectAltName=URI:spiffe://example/zoo ;;
    "serial number of 24 bytes")
        authority "${p256[@]}" && request "${p256[@]}"
        openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key -days 2 -set_serial "0x$(printf '7f%.0s' {1..24})" -out own.crt
        ;;
    "with an intermediate authority") intermediate ;;
    "only the intermediate is trusted") intermediate && cp sub.pem ca.pem ;;
    "the intermediate is only for servers") intermediate -addext extendedKeyUsage=serverAuth ;;
    "the authority has expired") usual && openssl x509 -in ca.pem -signkey ca.key -days -1 -out old.pem && mv old.pem ca.pem ;;
    "TRUSTED CERTIFICATE in the trust store") usual && openssl x509 -in ca.pem -addtrust clientAuth -out t.pem && mv t.pem ca.pem ;;
    "keytool: RSA, JKS") keytool_store store.jks JKS -keyalg RSA ;;
    "keytool: expired, in the trust store") keytool_store store.jks JKS -keyalg RSA -startdate -400d ;;
    "keytool: EC, JKS") keytool_store store.jks JKS -keyalg EC ;;
    "keytool: EC, PKCS#12") keytool_store store.p12 PKCS12 -keyalg EC ;;
    "keytool: P-521, PKCS#12") keytool_store store.p12 PKCS12 -keyalg EC -groupname secp521r1 ;;
    "keytool: Ed25519, PKCS#12") keytool_store store.p12 PKCS12 -keyalg Ed25519 ;;
    "cert-manager: RSA key as PKCS#1") authority "${rsa[@]}" && request "${rsa[@]}" && sign sha256 $leaf && traditional ;;
    "cert-manager: EC key as SEC 1") usual && traditional ;;
    "cert-manager: PKCS#12, LegacyRC2") usual && pkcs12 -legacy -certfile ca.pem ;;
    "cert-manager: PKCS#12, Modern2023") usual && pkcs12 -certfile ca.pem ;;
    "RSA 1024") authority "${rsa[@]}" && request -newkey rsa:1024 && sign sha256 $leaf ;;
    "SHA-1") authority "${rsa[@]}" && request "${rsa[@]}" && sign sha1 $leaf ;;
    "keytool: DSA") keytool_store store.p12 PKCS12 -keyalg DSA ;;
    "only for servers") usual extendedKeyUsage=serverAuth ;;
    "expired") authority "${p256[@]}" && request "${p256[@]}" && days=-1 sign sha256 $leaf ;;
    "unknown authority") usual && authority "${p256[@]}" ;;
    "issued by a certificate with CA:FALSE")
        usual && mv own.key sub.key && mv own.crt sub.pem
        request "${p256[@]}" -subj /CN=forged && issuer=sub sign sha256 $leaf && cat sub.pem >>own.crt
        ;;
    *) echo "unknown kind: $1" >&2 && exit 2 ;;
esac

cat own.key own.crt >client.pem
compgen -G 'store.*' >/dev/null || cp client.pem store.pem
