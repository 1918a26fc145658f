"""What a page of the manual says about its reader's login. A page is named by its path in docs/, without ".md"."""

import re

from support.checkout import ROOT

DOCS = ROOT / "docs"

_TEAM_MEMBER = re.compile(r"\[team member\]\((?:[./\w]+/)?team-access\.md\)")


def read_page(page: str) -> str:
    return (DOCS / f"{page}.md").read_text()


def find_policy(page: str, name: str) -> str:
    """Return the text of a policy that the page writes, from a here-document or from `echo`."""
    command = rf"policy write {re.escape(name)} -"
    pattern = rf"(?m){command} <<'(\w+)'\n((?s:.*?))^\1$|^echo '(.*)' \| holdfast {command}$"
    ((_, here_document, echoed),) = re.findall(pattern, read_page(page))
    return here_document or echoed


def find_permissions(page: str) -> str:
    """Return the rules in a page's section "Permissions", or "" if there are none."""
    section = read_page(page).partition("\n## Permissions\n")[2].partition("\n## ")[0]
    return "".join(re.findall(r"```hcl\n(.*?)```", section, re.DOTALL))


def names_root_token(page: str) -> bool:
    """Return whether a page mentions the root token, without which its reader would not use one."""
    return bool(re.search(r"root\s+token", read_page(page)))


def is_for_team_member(page: str) -> bool:
    """Return whether a page addresses a team member. All other pages address an administrator."""
    return bool(_TEAM_MEMBER.search(read_page(page)))
