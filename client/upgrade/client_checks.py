"""The checks of `changes.py` that concern the command's own environment."""

import re

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.survey import Survey

_EFFECTS = {
    r"HTTPS?_PROXY|NO_PROXY|(HOLDFAST|VAULT|BAO)_(PROXY_ADDR|HTTP_PROXY)": "begins to take effect",
    r"https_proxy": "begins to apply to the agent's listeners and to migrations, and no longer to http:// addresses",
    r"http_proxy": "no longer applies to addresses with TLS",
    r"SSL_CERT_(FILE|DIR)": "begins to take effect if no CA is configured",
}


def client_variables(survey: Survey) -> Findings:
    """Find the variables whose effect on clients changes. Their values may contain a password."""
    for pattern, effect in _EFFECTS.items():
        for name, value in sorted(survey.environment.items()):
            if value and re.fullmatch(pattern, name):
                yield f"{name} is set here, and {effect}"
