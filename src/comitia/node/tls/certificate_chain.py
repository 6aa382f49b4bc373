"""Finds when a certificate's chain ends: a certificate is valid only while its authorities are."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509

from comitia.system.logging import Logger

log = Logger("comitia.certificates")


def authorities_in(*paths: Path) -> list[x509.Certificate]:
    """Return the certificates of authorities in the PEM files `paths`.  Raises OSError.

    OpenSSL reads the files, because `cryptography` refuses some that serve well for TLS.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for path in paths:
        context.load_verify_locations(path)
    found = []
    for der in context.get_ca_certs(binary_form=True):
        try:
            authority = x509.load_der_x509_certificate(der)
            authority.subject, authority.issuer, authority.extensions  # noqa: B018 - parsed lazily
        except (ValueError, x509.InvalidVersion, x509.DuplicateExtension) as error:
            log.warning("the expiry of an authority is not watched", error=str(error))
        else:
            found.append(authority)
    return found


def chain_expiry_s(certificate: x509.Certificate, authorities: Sequence[x509.Certificate]) -> float:
    """Return the earliest expiry in the chain from `certificate` to its root, as a Unix time.

    Of several chains, as with an authority that was issued again, the longest-lived one counts.
    Authorities outside the chain do not count.
    """
    own_s = certificate.not_valid_after_utc.timestamp()
    if _has_issued(certificate, certificate):
        return own_s
    issuers_s = (
        chain_expiry_s(issuer, [other for other in authorities if other is not issuer])
        for issuer in authorities
        if _has_issued(issuer, certificate)
    )
    return min(own_s, max(issuers_s, default=own_s))


def _has_issued(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Compare names and key identifiers, as OpenSSL does when it builds a chain."""
    if certificate.issuer != authority.subject:
        return False
    try:
        wanted = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
        key = authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    except (x509.ExtensionNotFound, ValueError):  # without identifiers, the name decides
        return True
    return wanted.value.key_identifier in (None, key.value.key_identifier)
