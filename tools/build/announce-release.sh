#!/bin/sh
# Runs before a release build, whose silent last step looks like a hang.
echo "Building a release. The first build takes about 60 CPU minutes."
echo "Its last step, after 'Compiling narthex', optimises the whole binary and prints nothing for about 25 minutes."
