"""The mistakes in a system's TOML description that the calls at boot look for, each with advice for the user."""


class DescriptionMistake(OSError):
    """A response shows a mistake in the description. `hint` tells the user how to correct it."""

    hint: str


class Misread(DescriptionMistake):
    """A stored number came back as another type."""

    hint = 'give the location of the value, as in result = "/value"; for a value in a string, write "/value:text"'


class WrongValue(DescriptionMistake):
    """A read returned a number that was never written."""

    hint = "check that write sends {value}, that cas sends {new}, and that `result` is the location of the value"


class WrongKey(DescriptionMistake):
    """A key that was never written has a value."""

    hint = "check that each request sends {key}, and list the response for a missing key under `no`"


class NoComparison(DescriptionMistake):
    """A cas succeeded although it expected the wrong value."""

    hint = "check that cas sends {old} and {new} where the server expects them, and list its refusal under `no`"


class WrongCreate(DescriptionMistake):
    """A cas that expected a missing key overwrote an existing one, or did not store its value."""

    hint = (
        "a cas from null must store the new value if the key is missing, and be refused otherwise. "
        "For HTTP, add or correct the request `create`, or set create = false"
    )


class FromZero(DescriptionMistake):
    """The offsets of a log begin at 0."""

    hint = "add first_offset = 0 to the `send` request; a client program must add 1 to each offset itself"


class NoAnswer(DescriptionMistake):
    """A call timed out."""

    hint = "check the port; a client program must answer each line with one line, and flush its stdout"


class NeverRead(DescriptionMistake):
    """Reads never find a key that was written."""

    hint = "check that read and write name the same key; a request to a wrong URL can also look like a missing key"


class NotDeleted(DescriptionMistake):
    """Reads keep finding a key that was deleted."""

    hint = "check that delete sends {key}, and list the response to a read of a deleted key under `no`"


class UnknownTask(DescriptionMistake):
    """Claims cannot be matched with the submitted tasks."""

    hint = 'submit {task.id} as the payload, and read it back in `claim`: result = { task = "/payload", id = "/id" }'


class NoId(DescriptionMistake):
    """The id that the server gave to a task is missing or wrong."""

    hint = 'if the server chooses the ids of tasks, give their location in `submit`, as in result = "/id"'


class WrongMessage(DescriptionMistake):
    """A poll returned a message that was never sent."""

    hint = "check that send sends {key} and {message}, and that `message` in poll is the location of the message"
