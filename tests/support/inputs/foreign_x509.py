"""Generates CSRs and CA certificates with the encodings that devices and old tools write."""

import random

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from holdfast.common.certificates.asn1 import SEQUENCE, SET, join, object_identifier

HOST = "device.example.com"
KEY = ec.derive_private_key(0x5EED, ec.SECP256R1())
KEY_PEM = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

_PUBLIC = KEY.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
_UTF8, _NUMERIC, _PRINTABLE, _T61, _IA5, _BMP = 0x0C, 0x12, 0x13, 0x14, 0x16, 0x1E
_TRUE = b"\x01\x01\xff"
_FALSE = b"\x01\x01\x00"
_ECDSA = object_identifier("1.2.840.10045.4.3.2")


def sequence(*values):
    return join(SEQUENCE, *values)


def sign(body, algorithm=None):
    signature = KEY.sign(body, ec.ECDSA(hashes.SHA256(), deterministic_signing=True))
    return sequence(body, algorithm or sequence(_ECDSA), join(0x03, b"\0", signature))


def attribute(number, tag, text):
    return sequence(object_identifier(f"2.5.4.{number}"), join(tag, text))


def extension(number, value, flag=b""):
    return sequence(object_identifier(f"2.5.29.{number}"), flag, join(0x04, value))


class Encoder:
    """Draws the usual encoding of each field, or sometimes another. oddities: the names of the others so far."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self.oddities = []

    def choose(self, usual, **others):
        if self._random.random() < 0.7:
            return usual
        self.oddities.append(self._random.choice(sorted(others)))
        return others[self.oddities[-1]]

    def name(self, common_name):
        text = common_name.encode()
        unit = attribute(11, _PRINTABLE, b"Ops")
        organization = self.choose(
            attribute(10, _UTF8, "Köln".encode()),
            latin_1=attribute(10, _T61, "Köln".encode("latin-1")),
            ampersand=attribute(10, _PRINTABLE, b"Black & White"),
            asterisk=attribute(10, _PRINTABLE, b"Five*"),
            umlaut_in_ia5=attribute(10, _IA5, "Köln".encode()),
            letters_in_numeric=attribute(10, _NUMERIC, b"Unit 7"),
            long_country=attribute(6, _PRINTABLE, b"Germany"),
            empty_text=attribute(10, _UTF8, b""),
        )
        units = self.choose(unit, unsorted=attribute(11, _PRINTABLE, b"Platform") + unit, repeated=unit * 2, empty=b"")
        last = self.choose(
            attribute(3, _UTF8, text),
            bmp=attribute(3, _BMP, common_name.encode("utf-16-be")),
            t61=attribute(3, _T61, text),
            ia5=attribute(3, _IA5, text),
        )
        return sequence(*(join(SET, component) for component in (organization, units, last)))

    def flag(self):
        return self.choose(b"", explicit_false=_FALSE)

    def algorithm(self):
        return sequence(_ECDSA, self.choose(b"", null_parameters=b"\x05\x00"))

    def csr(self, host=HOST, alternative="www.example.com"):
        name = self.name(host)
        further_name = self.choose(
            b"",
            empty_host=join(0x82),
            registered_id=join(0x88, b"\x2a\x03"),
            directory_name=join(0xA4, name),
            edi_name=join(0xA5, join(0xA1, join(_UTF8, b"party"))),
        )
        further_extension = self.choose(
            b"",
            explicit_leaf=extension(19, sequence(_FALSE)),
            leaf_with_path_length=extension(19, sequence(b"\x02\x01\x00")),
            padded_usage=extension(15, join(0x03, b"\x00\x80\x00")),
            encipher_only=extension(15, join(0x03, b"\x00\x81")),
            unreadable_key_id=extension(14, b"raw bytes"),
            unreadable_policies=extension(32, b""),
            no_purposes=extension(37, sequence()),
        )
        names = extension(17, sequence(further_name, join(0x82, alternative.encode())), self.flag())
        extensions = self.choose(names + further_extension, no_extensions=b"", no_names=extension(17, sequence()))
        request = sequence(object_identifier("1.2.840.113549.1.9.14"), join(SET, sequence(extensions)))
        password = object_identifier("1.2.840.113549.1.9.7")
        further_attribute = self.choose(
            b"",
            unsorted_attributes=sequence(password, join(SET, join(_UTF8, b"x"))),
            two_values=sequence(password, join(SET, join(_UTF8, b"y"), join(_UTF8, b"x"))),
        )
        version = join(0x02, self.choose(b"\x00", version_2=b"\x01", version_3=b"\x02"))
        return sign(sequence(version, name, _PUBLIC, join(0xA0, request, further_attribute)), self.algorithm())

    def ca(self):
        name = self.name("Legacy Root")
        serial = self.choose(b"\x10", long_serial=b"\x10" * 24, zero_serial=b"\0")
        key_id = b"\x11" * 20
        issuer = self.choose(b"", named_issuer=join(0xA1, join(0xA4, name)) + join(0x82, serial))
        subtree = sequence(join(0x82, b"example.com"), b"\x80\x01\x00")
        extensions = sequence(
            extension(19, sequence(_TRUE), _TRUE),
            extension(15, join(0x03, self.choose(b"\x01\x86", padded_usage=b"\x00\x86\x00")), _TRUE),
            extension(14, join(0x04, key_id), self.flag()),
            extension(35, sequence(join(0x80, key_id), issuer)),
            self.choose(
                b"",
                explicit_minimum=extension(30, sequence(join(0xA0, subtree)), _TRUE),
                unreadable_issuer_names=extension(18, b"raw bytes"),
                no_names=extension(17, sequence()),
                no_issuer_names=extension(18, sequence()),
                no_policies=extension(32, sequence()),
                no_critical_policies=extension(32, sequence(), _TRUE),
            ),
        )
        validity = sequence(
            self.choose(join(0x17, b"100101000000Z"), generalized_time=join(0x18, b"20100101000000Z")),
            join(0x18, b"20990101000000Z"),
        )
        algorithm = self.algorithm()
        fields = (join(0xA0, b"\x02\x01\x02"), join(0x02, serial), algorithm, name, validity, name, _PUBLIC)
        return sign(sequence(*fields, join(0xA3, extensions)), algorithm)


class FixedEncoder(Encoder):
    """Uses the named oddities, and no others."""

    def __init__(self, *oddities):
        self.oddities = oddities

    def choose(self, usual, **others):
        return next((others[name] for name in self.oddities if name in others), usual)
