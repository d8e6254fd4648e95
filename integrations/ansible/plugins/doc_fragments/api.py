"""The documentation of the options that all modules share."""


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  api_addresses:
    description:
      - Addresses of hosts of the cluster, as C(HOST) or C(HOST:PORT). If one does not answer, the next is asked.
      - Defaults to the environment variable C(HOLDFAST_ADDRESSES), which separates them with commas.
    type: list
    elements: str
    required: true
  api_token:
    description:
      - An API token. It names the cluster's certificate authority, against which each host is verified.
      - Defaults to the environment variable C(HOLDFAST_TOKEN).
    type: str
  api_token_file:
    description:
      - A file with the token, which is read if there is no I(api_token).
      - Defaults to the environment variable C(HOLDFAST_TOKEN_FILE).
    type: path
  api_timeout:
    description: Seconds for which a request is retried while no host answers, or the cluster has no majority.
    type: int
    default: 60
  wait_timeout:
    description: Seconds for which the module waits for each task, guest or evacuation. The cluster goes on afterwards.
    type: int
    default: 600
attributes:
  check_mode:
    description: Predicts the change. The cluster checks the request with a dry run, where the API has one.
    support: full
  diff_mode:
    description: Shows the state before and after the change.
    support: full
requirements:
  - Python 3.10 or later
  - Holdfast 0.2 or later
"""
