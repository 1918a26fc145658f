"""Secret detection in `holdfast scan`. Values are generated so that scanners do not flag this file."""

import csv
import io
from typing import Any

import pytest

from holdfast.client.scanning.scanner import by_name, findings

VALUE = "Tr0ub4dor" + "-and-3"
KEY = "wJalrXUtnFEMIK7MDENG" + "bPxRfiCYzW8kQ2vT1Z3s"
PEM = "-----BEGIN RSA " + "PRIVATE KEY-----\n" + "MIIEpAIBAAKCAQEA1234\n" * 4 + "-----END RSA " + "PRIVATE KEY-----"


def values(text: str, file: str) -> list[tuple[str, str]]:
    return [(finding.name, finding.value) for finding in findings(text, file)]


@pytest.mark.parametrize(
    ("file", "text", "name"),
    [
        (".env", f"DB_PASSWORD={VALUE}\n", "DB_PASSWORD"),
        (".env.production", f'export DB_PASSWORD="{VALUE}"  # mine\n', "DB_PASSWORD"),
        ("compose.yaml", f"    db_password: {VALUE}\n", "db_password"),
        ("compose.yaml", f"      - DB_PASSWORD={VALUE}\n", "DB_PASSWORD"),
        ("package.json", f'{{"dbPassword": "{VALUE}", "x": 1}}', "dbPassword"),
        ("app.ini", f"[db]\npassword = {VALUE}\n", "password"),
        ("application.properties", f"spring.datasource.password={VALUE}\r\nx=1", "spring.datasource.password"),
        ("Dockerfile", f"ENV DB_PASSWORD {VALUE}\n", "DB_PASSWORD"),
        ("Dockerfile", f"ARG DB_PASSWORD={VALUE}\n", "DB_PASSWORD"),
        ("deploy.sh", f"mysql --password {VALUE} -e 'select 1'\n", "password"),
        ("deploy.sh", f"mysql --password={VALUE} -e 'select 1'\n", "password"),
        ("settings.xml", f"<password>{VALUE}</password>", "password"),
        (".netrc", f"machine example.com login amy password {VALUE}\n", "password"),
        ("notes.txt", f"password: {VALUE}\n", "password"),
        ("main.tf", f'  master_password = "{VALUE}"\n', "master_password"),
        ("app.py", f'DB_PASSWORD: str = "{VALUE}"\n', "DB_PASSWORD"),
        ("app.py", f"connect(password='{VALUE}')\n", "password"),
        ("app.js", f'const config = {{ apiKey: "{VALUE}" }};', "apiKey"),
        ("app.go", f'token := "{VALUE}"\n', "token"),
        ("app.rb", f"  'secret_key_base' => '{VALUE}',\n", "secret_key_base"),
        ("deployment.yaml", f"- name: DB_PASSWORD\n  value: {VALUE}\n", "DB_PASSWORD"),
        ("task.json", f'{{"name": "DB_PASSWORD", "value": "{VALUE}"}}', "DB_PASSWORD"),
        ("web.config", f'<add key="DbPassword" value="{VALUE}"/>', "DbPassword"),
        ("appsettings.json", f'{{"Default": "Server=db;Password={VALUE};Timeout=3"}}', "Password"),
        ("Db.cs", f'Connect("Server=db;Password={VALUE};Timeout=3");', "Password"),
        ("a.yaml", f"db: {{user: amy, password: {VALUE}}}\n", "password"),
        ("a.sh", f"curl 'https://x/?user=amy&token={VALUE}&x=1'\n", "token"),
        ("wp-config.php", f"define( 'DB_PASSWORD', '{VALUE}' );", "DB_PASSWORD"),
        ("config.php", f"$db_password = '{VALUE}';", "db_password"),
        ("App.java", f'props.setProperty("db.password", "{VALUE}");', "db.password"),
        ("app.py", f'os.getenv("API_TOKEN", "{VALUE}")', "API_TOKEN"),
        ("main.tf", f'variable "db_password" {{\n  type = string\n  default = "{VALUE}"\n}}', "db_password"),
        ("compose.yaml", f"  url: ${{DB_PASSWORD:-{VALUE}}}\n", "DB_PASSWORD"),
        ("ci.yml", f"  - run: curl -s -u amy:{VALUE} https://x\n", ""),
        ("ci.yml", f"  - run: docker login -u amy -p {VALUE} x\n", ""),
        ("api.http", f"Authorization: Bearer {VALUE}\n", ""),
        ("up.ps1", f'ConvertTo-SecureString "{VALUE}" -AsPlainText\n', ""),
        ("README.md", f"    curl -d password=\"{VALUE}\"\n", "password"),
    ],
)  # fmt: skip
def test_a_secret_is_found_by_its_name_in_every_format(file: str, text: str, name: str) -> None:
    assert values(text, file) == [(name, VALUE)]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        (".env", "DB_PASSWORD=${DB_PASSWORD}\nTOKEN=$TOKEN\nSECRET=\nAPI_KEY=<your key>\n"),
        (".env.example", "DB_PASSWORD=changeme\nTOKEN=your-token-here\nSECRET=xxxxxxxx\nPWD=/home/amy/project\n"),
        ("values.yaml", "passwordSecretName: web-db-1\nsecretKeyRef:\n  name: web1\npassword: !vault |\n  abc\n"),
        ("en.json", '{"password": "Password", "token": "Enter the token 2 times", "passwordLabel": "Kennwort1"}'),
        ("app.py", 'password = get("password")\ntoken = self.token\n'),
        ("app.py", 'TOKEN_FIELD = "x-api-token"\nsecret: str = "secret"\n'),
        ("app.py", 'max_tokens = "409600"\nname = f"{password}-1"\n'),
        ("app.py", 'SECRET_FILE = "/run/secrets/db1"\ncolors = {Token: "#aabbc1"}'),
        ("openapi.json", '{"token":{"type":"string","description":"The token 2"},"password":["string2"]}'),
        ("app.py", 'fields = ("password", "username1")\nsetdefault("token", "username")\n'),
        ("settings.py", 'PASSWORD = os.environ["DB_PASSWORD"]\nPUBLIC_KEY = "abcdef123456"\n'),
        ("deploy.sh", 'PASSWORD=$(vault kv get -field=password x)\n--password "$PASSWORD"\n'),
        ("compose.yaml", "DB_PASSWORD_FILE: /run/secrets/db_password\nimage: app@sha256:" + "ab12" * 16),
        ("README.md", "postgres://user:password@host/db and https://user:<password>@host, AKIA" + "IOSFODNN7EXAMPLE"),
        ("package-lock.json", '"integrity": "sha512-' + KEY * 2 + '=="'),
        ("app.py", f'digest = "{KEY}"\nletters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghij0123456789"'),
        (".env", f"DB_PASSWORD={VALUE} # holdfast:allow\n"),
    ],
)  # fmt: skip
def test_references_placeholders_and_words_are_not_findings(file: str, text: str) -> None:
    assert values(text, file) == []


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("AWS access key", "AKIA" + "Z2J7QW3ERT5YUI4O"),
        ("GitHub token", "ghp_" + "a1B2" * 9),
        ("GitHub token", "github_pat_" + "a1" * 41),
        ("Slack token", "xoxb-" + "1234567890-abcdef"),
        ("Stripe key", "sk_live_" + "a1B2" * 6),
        ("Google API key", "AIza" + "a1B2_" * 7),
        ("Vault token", "hvs." + "a1B2" * 8),
        ("JSON Web Token", "eyJhbGciOiJIUzI1NiJ9." + "eyJzdWIiOiIxMjM0NTY3ODkwIn0." + "a1B2" * 10),
        ("private key", PEM),
    ],
)
def test_tokens_and_keys_are_detected_by_format(kind: str, value: str) -> None:
    for file, text in (("x.txt", f"see {value} there"), ("a.py", f'f("{value}")'), (".env", f"TOKEN={value}\n")):
        [found] = findings(text, file)
        assert (found.kind, found.value) == (kind, value)
        assert found.masked == f"{value[:4]}****"


def test_finding_has_location_and_name() -> None:
    text = f'ä = 1\nurl = "postgres://app:{VALUE}@db/x"\nkey = "{KEY}"\nAWS = "AKIA{"Z2J7QW3ERT5YUI4O"}"\n'
    found = findings(text, "app.py")
    assert [(one.line, one.column, one.kind) for one in found] == [
        (2, 23, "password in an address"),
        (3, 8, "random string"),
        (4, 8, "AWS access key"),
    ]
    assert by_name(found) == {
        "password_in_an_address": VALUE,
        "random_string": KEY,
        "AWS_access_key": "AKIA" + "Z2J7QW3ERT5YUI4O",
    }


def test_newlines_of_key_in_json_are_restored() -> None:
    escaped = PEM.replace("\n", "\\n")
    assert values(f'{{"private_key": "{escaped}"}}', "account.json") == [("private_key", PEM)]


def test_unquoted_value_extends_to_end_of_line() -> None:
    assert values(f"DB_PASSWORD={VALUE}}})],;\n", ".env") == [("DB_PASSWORD", f"{VALUE}}})],;")]
    assert values("passphrase: correct horse battery 9\r\nx: 1", "a.yaml") == [
        ("passphrase", "correct horse battery 9")
    ]


@pytest.mark.timeout(120)
def test_scan_time_is_linear_in_line_length() -> None:
    """It takes about a second; looking ahead to the end of the line for each name would take an hour."""
    assert values("a:1," * 200_000, "a.json") == []


def test_findings_with_same_name_are_both_reported() -> None:
    found = findings("".join(f"[s{n}]\npassword={VALUE}{more}\n" for n, more in enumerate(("", "x", "", "y"))), "a.ini")
    assert by_name(found) == {"password": VALUE, "password_2": f"{VALUE}x", "password_3": f"{VALUE}y"}


@pytest.mark.parametrize("delimiter", [",", ";", "\t"])
@pytest.mark.parametrize("quoting", [csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
def test_every_cell_of_a_sensitive_csv_column_is_found(delimiter: str, quoting: Any) -> None:
    passwords = [VALUE, f'{VALUE}{delimiter}"x"']
    text = io.StringIO()
    rows = [("user", "DB Password", "note"), *(("ada", password, "two\nlines") for password in passwords), ("bob", "")]
    csv.writer(text, delimiter=delimiter, quoting=quoting).writerows(rows)
    found = findings(text.getvalue(), "users.csv")
    assert [(one.line, one.name, one.value, one.active) for one in found] == [
        (line, "DB_Password", password, True) for line, password in zip((2, 4), passwords, strict=True)
    ]
