"""Maps the operations on a transit key to all routes that perform them, so that policies cover each route."""

from holdfast.core.plugin import Operation
from holdfast.core.plugin.effects import Check, Effect, Via

_ADD_VERSION = "update versions/{name}"


def _jose(*operations: str, value: str) -> Via:
    """Declare `jose/<operation>/<name>` as another route to some key operations, so that their policy rules cover it.

    value: the name of the input parameter on the operation's canonical route.
    """
    renamed = {"value": value, "version": "key_version", "aad": "associated_data"}
    return Via("update jose/{operation}/{name}", captures={"operation": operations}, renamed=renamed)


def _with_algorithm(verb: str, parameter: str) -> Via:
    """Declare the path variant that ends in a hash algorithm, so that the plain path's policy rules cover it."""
    return Via(f"update {verb}/{{name}}/{{algorithm}}", Check.NOT_EXCLUDED, renamed={"algorithm": parameter})


IMPORT = Effect("key.import", "update keys/{name}/import", (Via(_ADD_VERSION, in_handler=True),))
IMPORT_VERSION = Effect(
    "key.import_version", "update keys/{name}/import_version", (Via(_ADD_VERSION, in_handler=True),)
)
ROTATE = Effect("key.rotate", "update keys/{name}/rotate", (Via(_ADD_VERSION, only_on=Operation.UPDATE),))
CONFIGURE = Effect(
    "key.configure",
    "update keys/{name}/config",
    (Via("update versions/{name}/{version}"), Via(_ADD_VERSION, Check.WILDCARD, in_handler=True)),
)
DECRYPT = Effect("key.decrypt", "update decrypt/{name}", (_jose("decrypt", "unwrap", value="ciphertext"),))
DELETE = Effect("key.delete", "delete keys/{name}", (Via("delete versions/{name}"), Via("delete deleted/{name}")))
RESTORE = Effect(
    "key.restore",
    "update restore/{name}",
    (Via("update restore", Check.NOT_EXCLUDED, in_handler=True), Via("update sealed-restore", in_handler=True)),
)

EFFECTS = (
    Effect("key.list", "list keys", (Via("list versions"), Via("list deleted"))),
    Effect(
        "key.read",
        "read keys/{name}",
        (Via("list versions/{name}"), Via("read versions/{name}/{version}"), Via("read deleted/{name}")),
    ),
    Effect("key.create", "update keys/{name}", (Via(_ADD_VERSION, only_on=Operation.CREATE),)),
    IMPORT,
    IMPORT_VERSION,
    ROTATE,
    CONFIGURE,
    Effect("key.trim", "update keys/{name}/trim"),
    Effect("key.set_certificate", "update keys/{name}/set-certificate"),
    Effect("key.create_csr", "update keys/{name}/csr"),
    DELETE,
    Effect("key.recover", "update recover/{name}", (Via("update recover-both/{name}"),)),
    Effect(
        "key.export", "read export/{what}/{name}", (Via("read export/{what}/{name}/{version}", Check.NOT_EXCLUDED),)
    ),
    Effect(
        "key.export_wrapped",
        "read byok-export/{destination}/{name}",
        (Via("read byok-export/{destination}/{name}/{version}", Check.NOT_EXCLUDED),),
    ),
    Effect("key.back_up", "read backup/{name}"),
    Effect("key.back_up_encrypted", "read sealed-backup/{name}"),
    RESTORE,
    Effect("key.encrypt", "update encrypt/{name}", (_jose("encrypt", "wrap", value="plaintext"),)),
    DECRYPT,
    Effect("key.rewrap", "update rewrap/{name}"),
    Effect("key.generate_data_key", "update datakey/{what}/{name}"),
    Effect("key.sign", "update sign/{name}", (_with_algorithm("sign", "hash_algorithm"), _jose("sign", value="input"))),
    Effect(
        "key.verify",
        "update verify/{name}",
        (_with_algorithm("verify", "hash_algorithm"), _jose("verify", value="input")),
    ),
    Effect("key.hmac", "update hmac/{name}", (_with_algorithm("hmac", "algorithm"),)),
    Effect(
        "random.generate",
        "update random",
        (Via("update random/{count}", Check.NOT_EXCLUDED), Via("update random/{origin}/{count}", Check.NOT_EXCLUDED)),
    ),
    Effect(
        "hash.compute", "update hash", (Via("update hash/{name}", Check.NOT_EXCLUDED, renamed={"name": "algorithm"}),)
    ),
    Effect("mount.read_wrapping_key", "read wrapping_key"),
    Effect("mount.read_config", "read config/keys"),
    Effect("mount.configure", "update config/keys"),
    Effect("mount.read_cache_config", "read cache-config"),
    Effect("mount.configure_cache", "update cache-config"),
    Effect("mount.read_recovery", "read config/recovery"),
    Effect("mount.configure_recovery", "update config/recovery"),
)
